#!/usr/bin/env bash
# Prepares an AWS account for one vipward cluster. Run it in AWS CloudShell, or wherever the AWS CLI (1 or 2) has an
# administrator's credentials:
#
#   bash prepare-aws.sh [--undo [NODE]] [--dry-run | --yes] [--vpc VPC_ID]
#
# It prints its plan and asks before it changes anything. A second run changes only what is still missing. The exit code
# is 0 if AWS shows that nothing is missing afterwards, or if a dry run has found no obstacle.
#
# With --undo, it returns the Elastic IP to a node's primary address, and prints what you can then delete.
set -e

# --- The cluster ---------------------------------------------------------------------------------------------------

# BEGIN CLUSTER
cluster='' region='' vpc='' site_host='' site_ports=() primary_listeners=() policy='' policy_terms=()
find_nodes() { :; }
plan() { :; }
plan_undo() { :; }
# END CLUSTER

# --- Calls ---------------------------------------------------------------------------------------------------------

readonly cluster_tag=vipward:cluster
# Marks the Elastic IP that this script allocates for a node. The value is the node's interface.
readonly own_address_tag=vipward:own-address
# The errors with which AWS reports that it does not know a new resource yet.
readonly not_yet_visible='InvalidAllocationID\.NotFound|Invalid IAM Instance Profile|no associated IAM Roles|NoSuchEntity'
readonly throttled='RequestLimitExceeded|Throttling'
# How long AWS may take to accept a change and to show it.
readonly api_seconds=60
readonly regenerate="After you have corrected vipward.toml on a node, write the script again there:
  sudo vipward check --prerequisites --script > prepare-aws.sh"

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}

# attempt ARGUMENT...: runs the AWS CLI, and sets `reply` to its output, or to its error message.
attempt() {
    reply=$({ error=$(aws --output text "$@" 2>&1 >&3 </dev/null) || { echo "${error#$'\n'}" && false; }; } 3>&1)
}

look_up() { attempt "$@" || fail "aws $1 $2 failed: $reply"; }

exists() {
    attempt "$@" && return
    [[ $reply =~ NoSuchEntity|NotFound|\(404\) ]] || fail "aws $1 $2 failed: $reply"
    return 1
}

call() {
    local deadline=$((SECONDS + 120))
    until attempt "$@"; do
        [[ $reply =~ $not_yet_visible|$throttled && $SECONDS -lt $deadline ]] ||
            fail "aws $1 $2 failed: $reply"$'\nFix the cause, and run this script again. It continues at this step.'
        sleep 2
    done
}

# --- The plan ------------------------------------------------------------------------------------------------------

# An obstacle prevents every change. A gap is something that the cluster needs, and that this script cannot supply.
sections=() descriptions=() commands=() notes=() obstacles=() gaps=()

# among WORD WORD...
among() {
    local word
    for word in "${@:2}"; do [[ $word != "$1" ]] || return 0; done
    return 1
}

# add_step SECTION DESCRIPTION COMMAND...
add_step() {
    local command
    printf -v command '%q ' "${@:3}"
    among "$command" "${commands[@]}" || sections+=("$1") descriptions+=("$2") commands+=("$command")
}

# change DESCRIPTION ARGUMENT...
change() { add_step main "$1" call "${@:2}"; }

note() { among "$*" "${notes[@]}" || notes+=("$*"); }

obstacle() { among "$*" "${obstacles[@]}" || obstacles+=("$*"); }

gap() { gaps+=("$*"); }

# paragraph FIRST_PREFIX TEXT...: prints the text in lines of up to 80 columns.
paragraph() {
    local lines indent=${1//?/ }
    lines=$(fmt -w $((80 - ${#1})) <<<"${*:2}") || fail 'this script requires the program fmt'
    printf '%s%s\n' "$1" "${lines//$'\n'/$'\n'$indent}"
}

# print_list HEADING ITEM...
print_list() {
    local item
    (($# > 1)) || return 0
    printf '\n%s\n' "$1"
    for item in "${@:2}"; do paragraph '- ' "$item"; done
}

# print_section SECTION HEADING
print_section() {
    local index items=()
    for index in "${!sections[@]}"; do
        [[ ${sections[index]} != "$1" ]] || items+=("${descriptions[index]}")
    done
    print_list "$2" "${items[@]}"
}

# confirm QUESTION [WARNING...]
confirm() {
    local answer=yes
    echo
    (($# < 2)) || paragraph '' "${@:2}"
    if [[ $mode == ask ]]; then
        printf '%s [y/N] ' "$1"
        read -r answer && [[ -t 0 ]] || echo
    fi
    among "$answer" y Y yes Yes YES
}

# apply SECTION [QUESTION [WARNING...]]: fails if the user declines. Without a question, each step asks its own. A step
# that turns out to be impossible, and that the cluster can do without, sets `is_skipped`.
apply() {
    local index result=0 is_skipped
    among "$1" "${sections[@]}" || return 0
    (($# == 1)) || confirm "${@:2}" || return 1

    for index in "${!sections[@]}"; do
        [[ ${sections[index]} == "$1" ]] || continue
        is_skipped=''
        eval "${commands[index]}" || result=1
        (($# == 1)) || [[ $is_skipped ]] || paragraph 'done: ' "${descriptions[index]}"
    done
    return "$result"
}

# --- Nodes ---------------------------------------------------------------------------------------------------------

node_names=() node_interfaces=() node_instances=()

# find_vpc NODE: a node is an interface ID, an instance ID or a private address.
find_vpc() {
    local filter candidates
    case $1 in
    eni-*) filter=network-interface-id ;;
    i-*) filter=attachment.instance-id ;;
    *:*) filter=ipv6-addresses.ipv6-address ;;
    *) filter=private-ip-address ;;
    esac

    if [[ -z $vpc ]]; then
        look_up ec2 describe-network-interfaces --filters "Name=$filter,Values=$1" --query 'NetworkInterfaces[].VpcId'
        read -rd '' -a candidates <<<"$reply" || true
        vpc=${candidates[0]}
        [[ $vpc ]] || fail "no VPC in $region has $1; check vipward.toml, and these credentials' account." \
            "$regenerate"
        [[ $filter == attachment.* ]] || ((${#candidates[@]} == 1)) ||
            fail "several VPCs have $1 (${candidates[*]}); choose one with --vpc"
    fi

    read_interfaces
    # A request without IDs can fail during the outage of a zone. `find_node` then reads each node's instance.
    instances='' is_region_listed=''
    if read_instances; then
        is_region_listed=yes
    else
        note "EC2 has not listed the region's instances, so it is unknown which others have the cluster's tag or role."
    fi
    elastic_ips=$(list_elastic_ips) || fail "aws ec2 describe-addresses failed: $elastic_ips"
}

# read_instances [OPTION...]: adds to `instances`.
read_instances() {
    attempt ec2 describe-instances "$@" --filters Name=instance-state-name,Values=pending,running,stopping,stopped \
        --query "Reservations[].Instances[].[InstanceId, InstanceType, IamInstanceProfile.Arn,
                 Tags[?Key=='$cluster_tag'].Value | [0] || 'None']" || return
    instances+=${instances:+$'\n'}$reply
}

read_interfaces() {
    look_up ec2 describe-network-interfaces --filters "Name=vpc-id,Values=$vpc" \
        --query "NetworkInterfaces[].[NetworkInterfaceId, Attachment.InstanceId || 'None', Attachment.DeviceIndex,
                 SubnetId, SourceDestCheck, PrivateIpAddress, PrivateIpAddresses[?Primary].Association.PublicIp | [0],
                 TagSet[?Key=='$cluster_tag'].Value | [0] || 'None', join(' ', Groups[].GroupId) || 'None',
                 join(' ', [PrivateIpAddresses[].PrivateIpAddress, Ipv6Addresses[].Ipv6Address][])]"
    interfaces=$reply
}

next_interface() {
    IFS=$'\t' read -r interface instance device subnet checks_source primary_ip public_ip interface_tag groups addresses
}

# select_interface KEY: sets the variables of `next_interface`. An instance ID selects the primary interface.
select_interface() {
    while next_interface; do
        [[ $interface != "$1" && $instance/$device != "$1/0" && " $addresses " != *" $1 "* ]] || return 0
    done <<<"$interfaces"
    return 1
}

next_instance() { IFS=$'\t' read -r listed_instance instance_type profile_arn instance_tag; }

# select_node NAME: selects the interface that receives the node's VIPs, and its instance.
select_node() {
    local index
    for index in "${!node_names[@]}"; do
        [[ ${node_names[index]} != "$1" ]] || select_interface "${node_interfaces[index]}"
    done
    while next_instance; do [[ $listed_instance != "$instance" ]] || return 0; done <<<"$instances"
    fail "EC2 does not list $instance ($1); run this script again"
}

# find_node NAME NODE
find_node() {
    if ! select_interface "$2" || [[ $instance == None ]]; then
        [[ $is_undo ]] || fail "no instance in $vpc ($region) has $2 ($1); check vipward.toml, and these" \
            "credentials' account. $regenerate"
        echo "$1 ($2) no longer exists."
        return
    fi
    [[ $2 == eni-* ]] || select_interface "$instance"
    [[ $is_region_listed ]] || read_instances --instance-ids "$instance" ||
        fail "aws ec2 describe-instances failed: $reply"

    node_names+=("$1") node_interfaces+=("$interface") node_instances+=("$instance")
    echo "$1 is $instance ($primary_ip) in $vpc."
}

# primary_place NAME: prints the place of the node's primary address. A place is INTERFACE/PRIVATE_IP.
primary_place() (select_node "$1" && echo "$interface/$primary_ip")

# node_at PLACE: prints the name of the node that has the place's interface, if any.
node_at() {
    local index
    for index in "${!node_names[@]}"; do
        [[ ${node_interfaces[index]} != "${1%/*}" ]] || echo "${node_names[index]}"
    done
}

# public_ip_of NAME: prints the current public IP of the node's primary address, or None.
public_ip_of() (read_interfaces && select_node "$1" && echo "$public_ip")

# is_this_machine NAME
is_this_machine() {
    local primary
    primary=$(primary_place "$1")
    grep -sA1 -e "-- ${primary#*/}\$" /proc/net/fib_trie | grep -q 'host LOCAL'
}

# plan_tags NAME
plan_tags() {
    local tag
    select_node "$1"
    for tag in "$instance_tag" "$interface_tag"; do
        among "$tag" None "$cluster" ||
            obstacle "$1 ($instance) or its interface has the tag $cluster_tag=$tag of a different cluster." \
                "If that cluster no longer uses it, delete the tag."
    done
    [[ $instance_tag == "$cluster" && $interface_tag == "$cluster" ]] ||
        change "Tag $1 and its interface with $cluster_tag=$cluster." \
            ec2 create-tags --resources "$instance" "$interface" --tags "Key=$cluster_tag,Value=$cluster"

    while next_instance; do
        [[ $instance_tag != "$cluster" ]] || among "$listed_instance" "${node_instances[@]}" ||
            note "$listed_instance also has the tag $cluster_tag=$cluster, so the policy applies to it."
    done <<<"$instances"
}

# plan_forwarding NAME
plan_forwarding() {
    select_node "$1"
    [[ $checks_source == False ]] || change "Disable the source/destination check of $1." \
        ec2 modify-network-interface-attribute --network-interface-id "$interface" --no-source-dest-check
}

# --- Private addresses ---------------------------------------------------------------------------------------------

# One entry for each address that an interface will get.
reservations=()

to_number() {
    local a b c d
    IFS=. read -r a b c d <<<"$1"
    echo $((a << 24 | b << 16 | c << 8 | d))
}

# is_in_range ADDRESS CIDR: an IPv6 range counts only if it is that address, or all addresses.
is_in_range() {
    [[ $2 != "$1/128" && ($1 != *:* || $2 != ::/0) ]] || return 0
    [[ $1 == *.* && $2 == *.*/* ]] && (((($(to_number "$1") ^ $(to_number "${2%/*}")) >> (32 - ${2#*/})) == 0))
}

# require_room NAME ADDRESS: the node's subnet must have the address, and its interface must have room for it.
require_room() {
    local range offset count=0 entry
    select_node "$1"

    look_up ec2 describe-subnets --subnet-ids "$subnet" --query 'Subnets[].CidrBlock'
    range=$reply offset=$(($(to_number "$2") - $(to_number "${reply%/*}")))
    # EC2 reserves a subnet's first four addresses, and its last.
    ((offset > 3 && offset < (1 << (32 - ${range#*/})) - 1)) ||
        obstacle "$2 is not a usable address of $1's subnet, $range. Choose a different address."

    reservations+=("$interface")
    for entry in $addresses "${reservations[@]}"; do
        [[ $entry != *.* && $entry != "$interface" ]] || count=$((count + 1))
    done
    look_up ec2 describe-instance-types --instance-types "$instance_type" \
        --query 'InstanceTypes[].NetworkInfo.Ipv4AddressesPerInterface'
    ((count <= reply)) || obstacle "$1's interface has no room for $2, because a $instance_type allows $reply" \
        "addresses. Unassign an address, or use a larger instance type."
}

# plan_private_ip NAME ADDRESS: the address to which an Elastic IP is bound on that node.
plan_private_ip() {
    local holder=''
    ! select_interface "$2" || holder=$interface
    select_node "$1"
    [[ $holder != "$interface" ]] || return 0

    [[ -z $holder ]] || obstacle "$2 is in use by $holder. Choose a different address for $1."
    require_room "$1" "$2"
    change "Assign the private address $2 to $1." \
        ec2 assign-private-ip-addresses --network-interface-id "$interface" --private-ip-addresses "$2"
}

# plan_secondary_vip ADDRESS NAME...: the master assigns the VIP.
plan_secondary_vip() {
    local holder='' name
    if select_interface "$1"; then
        holder=$interface
        if [[ $primary_ip == "$1" ]]; then
            obstacle "$1 is the primary address of $holder, and cannot move. Choose a different VIP."
        elif ! among "$holder" "${node_interfaces[@]}"; then
            note "The VIP $1 is in use by $holder. The cluster takes it only after \`sudo vipward bootstrap\`."
        fi
    fi

    for name in "${@:2}"; do
        select_node "$name"
        [[ $interface == "$holder" ]] || require_room "$name" "$1"
    done
}

# --- Security groups -----------------------------------------------------------------------------------------------

# plan_traffic PROTOCOL PORT SOURCE DESTINATION
plan_traffic() {
    plan_rule ingress "$1" "$2" "$4" "$3"
    plan_rule egress "$1" "$2" "$3" "$4"
}

# plan_tunnel PORT SOURCE_NAME DESTINATION_NAME: the bridge's tunnel connects the nodes' primary addresses.
plan_tunnel() {
    local source
    select_node "$2"
    source=$primary_ip
    select_node "$3"
    plan_traffic udp "$1" "$source" "$primary_ip"
}

# plan_rule DIRECTION PROTOCOL PORT ADDRESS PEER: allows the traffic in a security group of the interface with ADDRESS.
plan_rule() {
    local peer_groups='' field=IpPermissions preposition=from range="IpRanges=[{CidrIp=$5/32}]" group
    [[ $1 == ingress ]] || field=IpPermissionsEgress preposition=to
    [[ $5 != *:* ]] || range="Ipv6Ranges=[{CidrIpv6=$5/128}]"

    ! select_interface "$5" || peer_groups=$groups
    if ! select_interface "$4"; then
        note "$4 is not in $vpc, so you must allow its traffic in its own firewall."
        return
    fi

    # shellcheck disable=SC2086 # A list of IDs.
    look_up ec2 describe-security-groups --group-ids $groups --query "SecurityGroups[].${field}[].[IpProtocol, FromPort,
        ToPort, join(' ', [IpRanges[].CidrIp, Ipv6Ranges[].CidrIpv6, UserIdGroupPairs[].GroupId][])]"
    ! has_rule "$2" "$3" "$5" "$peer_groups" <<<"$reply" || return 0

    group=${groups%% *}
    change "Allow $2/$3 $preposition $5 in $group." ec2 "authorize-security-group-$1" --group-id "$group" \
        --ip-permissions "IpProtocol=$2,FromPort=$3,ToPort=$3,$range"
    note_group_members "$group"
}

# has_rule PROTOCOL PORT PEER PEER_GROUPS: reads the rules from stdin.
has_rule() {
    local protocol first last peers peer
    while IFS=$'\t' read -r protocol first last peers; do
        [[ $protocol == -1 ]] || { [[ $protocol == "$1" ]] && ((first <= $2 && $2 <= last)); } || continue
        for peer in $peers; do
            if [[ " $4 " == *" $peer "* ]] || is_in_range "$3" "$peer"; then return 0; fi
        done
    done
    return 1
}

note_group_members() {
    local others=()
    while next_interface; do
        [[ $instance != None ]] || instance=$interface
        [[ " $groups " != *" $1 "* ]] || among "$instance" "${node_instances[@]}" "${others[@]}" || others+=("$instance")
    done <<<"$interfaces"
    ((${#others[@]} == 0)) || note "The new rules in $1 also apply to ${others[*]}."
}

# --- The arbiter's storage -----------------------------------------------------------------------------------------

# plan_bucket BUCKET [--endpoint-url URL]
plan_bucket() {
    local owner=() location=()
    if (($# == 1)); then
        look_up sts get-caller-identity --query Account
        owner=(--expected-bucket-owner "$reply")
    fi

    if attempt s3api get-bucket-location --bucket "$@" "${owner[@]}" --query LocationConstraint; then
        [[ $reply != None && $reply ]] || reply=us-east-1
        [[ $reply != EU ]] || reply=eu-west-1
        (($# > 1)) || [[ $reply == "$region" ]] ||
            obstacle "The bucket $1 is in $reply, and not in $region. Choose a different bucket."
    elif [[ $reply == *NoSuchBucket* ]]; then
        [[ $region == us-east-1 ]] || location=(--create-bucket-configuration "LocationConstraint=$region")
        change "Create the S3 bucket $1 for the arbiter." s3api create-bucket --bucket "$@" "${location[@]}"
    elif [[ $reply == *AccessDenied* ]]; then
        obstacle "The bucket $1 belongs to a different account, or these credentials lack s3:GetBucketLocation." \
            "Choose a different bucket, or grant that permission."
    else
        fail "aws s3api get-bucket-location failed: $reply"
    fi
}

# plan_table TABLE [--endpoint-url URL]
plan_table() {
    if exists dynamodb describe-table --table-name "$@" --query 'Table.KeySchema[].AttributeName'; then
        [[ $reply == id ]] || obstacle "The table $1 has a different key than the arbiter needs. Choose a different table."
    else
        change "Create the DynamoDB table $1 for the arbiter." dynamodb create-table --table-name "$@" \
            --billing-mode PAY_PER_REQUEST --attribute-definitions AttributeName=id,AttributeType=S \
            --key-schema AttributeName=id,KeyType=HASH
    fi
}

# --- Routes --------------------------------------------------------------------------------------------------------

# plan_route SECTION TABLE DESTINATION NAME: a missing route is created with that node as its target.
plan_route() {
    local option=--destination-cidr-block field=DestinationCidrBlock table_vpc target
    case $3 in
    pl-*) option=--destination-prefix-list-id field=DestinationPrefixListId ;;
    *:*) option=--destination-ipv6-cidr-block field=DestinationIpv6CidrBlock ;;
    esac

    select_node "$4"
    look_up ec2 describe-route-tables --route-table-ids "$2" --query "RouteTables[].[VpcId, Routes[?$field=='$3'] | [0] |
        NetworkInterfaceId || NatGatewayId || GatewayId || TransitGatewayId || State]"
    read -r table_vpc target <<<"$reply"

    if [[ $table_vpc != "$vpc" ]]; then
        obstacle "The route table $2 is not in $vpc. Choose a different table."
    elif [[ $target == None ]]; then
        add_step "$1" "Create a route for $3 to $4 in $2." \
            call ec2 create-route --route-table-id "$2" "$option" "$3" --network-interface-id "$interface"
    elif ! among "$target" "${node_interfaces[@]}"; then
        obstacle "$2 already has a route for $3 ($target). If the cluster is to take over that traffic, point the" \
            "route to $interface ($4) yourself, with \`aws ec2 replace-route\`."
    fi
}

# --- The role ------------------------------------------------------------------------------------------------------

# Prints the name of the role that this script creates. IAM is global, and a name has at most 64 characters.
own_role() { echo "vipward-${cluster:0:55-${#region}}-$region"; }

# plan_role NAME: a node keeps its instance profile, if it has one.
plan_role() {
    local role
    role=$(own_role)
    select_node "$1"

    if [[ $profile_arn == None ]]; then
        plan_own_role "$role"
        change "Give $1 the role $role." \
            ec2 associate-iam-instance-profile --instance-id "$instance" --iam-instance-profile "Name=$role"
        return
    fi

    look_up iam get-instance-profile --instance-profile-name "${profile_arn##*/}" \
        --query 'InstanceProfile.Roles[0].RoleName'
    if [[ $reply == None ]]; then
        obstacle "$1's instance profile, ${profile_arn##*/}, has no role. Add one, or detach the profile."
    else
        plan_policy "$reply"
    fi
}

# plan_own_role ROLE: the role and the instance profile that this script creates.
plan_own_role() {
    local service=ec2.amazonaws.com trust
    [[ $region != cn-* ]] || service+=.cn
    trust='{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":{"Service":"'$service'"},"Action":"sts:AssumeRole"}]}'

    if ! exists iam get-role --role-name "$1" --query "Role.Tags[?Key=='$cluster_tag'].Value | [0]"; then
        change "Create the IAM role $1." iam create-role --role-name "$1" --assume-role-policy-document "$trust" \
            --tags "Key=$cluster_tag,Value=$cluster"
        add_policy "$1" "vipward-$cluster"
    elif [[ $reply == "$cluster" ]]; then
        plan_policy "$1"
    else
        obstacle "The IAM role $1 exists, but was not created for this cluster. Give the load balancers an instance" \
            "profile yourself, or choose a different name for the cluster."
    fi

    if ! exists iam get-instance-profile --instance-profile-name "$1" --query 'InstanceProfile.Roles[0].RoleName'; then
        change "Create the instance profile $1." iam create-instance-profile --instance-profile-name "$1"
        reply=None
    fi
    if [[ $reply == None ]]; then
        change "Add the role to the instance profile $1." \
            iam add-role-to-instance-profile --instance-profile-name "$1" --role-name "$1"
    elif [[ $reply != "$1" ]]; then
        obstacle "The instance profile $1 has the role $reply. Choose a different name for the cluster."
    fi
}

# plan_policy ROLE: if the cluster has grown, its role gets a further policy, because no policy is ever replaced.
plan_policy() {
    local resource='elastic-ip/|route-table/|:s3:::|:table/'
    local names name=vipward-$cluster number=1 document granted='' term is_complete=yes is_own=''

    look_up iam list-role-policies --role-name "$1" --query PolicyNames
    read -rd '' -a names <<<"$reply" || true
    while among "$name" "${names[@]}"; do
        document=$(regional_policy "$1" "$name") || exit
        granted+=$document number=$((number + 1)) name=vipward-$cluster+$number
    done

    for term in "${policy_terms[@]}"; do
        if [[ $granted != *"$term\""* ]]; then is_complete=''; elif [[ $term =~ $resource ]]; then is_own=yes; fi
    done
    if [[ $granted =~ $resource && -z $is_own ]]; then
        obstacle "The role $1 has a policy vipward-$cluster for different VIPs or a different arbiter. If that" \
            "cluster no longer exists, delete the policy. Otherwise, choose a different name for this cluster."
    elif [[ -z $is_complete ]]; then
        add_policy "$1" "$name"
        note_role_members "$1"
    fi
}

# regional_policy ROLE NAME: prints the policy, unless it belongs to a different region. As in `policy_terms`, its ARNs
# have no region and no account.
regional_policy() {
    local document
    look_up iam get-role-policy --role-name "$1" --policy-name "$2" --query PolicyDocument --output json
    document=$(sed -E "s/:(ec2|dynamodb):($region|\*):[^:]*:/:\1:/g" <<<"$reply")
    [[ $document =~ :ec2:[a-z-]+-[0-9]+: ]] || echo "$document"
}

# add_policy ROLE NAME: the policy applies only to this region, even if vipward.toml names none.
add_policy() {
    change "Add the policy $2 to the role $1." iam put-role-policy --role-name "$1" --policy-name "$2" \
        --policy-document "$(sed -E "s/:(ec2|dynamodb):\*:/:\1:$region:/g" <<<"$policy")"
}

note_role_members() {
    local others
    others=$(other_role_members "$1") || exit
    [[ -z $others ]] ||
        note "These instances also have the role $1, and get its access to the VIPs and any arbiter: $others."
}

# other_role_members ROLE: prints the instances of this region that have the role, except the load balancers.
other_role_members() {
    local profiles others=() listed_instance instance_type profile_arn instance_tag
    look_up iam list-instance-profiles-for-role --role-name "$1" --query 'InstanceProfiles[].Arn'
    read -rd '' -a profiles <<<"$reply" || true

    while next_instance; do
        ! among "$profile_arn" "${profiles[@]}" || among "$listed_instance" "${node_instances[@]}" ||
            others+=("$listed_instance")
    done <<<"$instances"
    echo "${others[*]}"
}

# --- Elastic IPs ---------------------------------------------------------------------------------------------------

# The place of an Elastic IP that is not associated.
readonly nowhere=None/None
readonly address_cost='AWS charges about USD 3.65 a month for it, and the default quota is 5 per region.'
# The allocation IDs of the cluster's VIPs.
vips=()

# Prints a line for each Elastic IP, or the error message. The fields are the allocation ID, the public IP, the place, the
# association ID, and the interface for which this script has allocated the address.
list_elastic_ips() {
    local reply result=0
    attempt ec2 describe-addresses --query "Addresses[].[AllocationId, PublicIp,
        join('/', [NetworkInterfaceId || 'None', PrivateIpAddress || 'None']), AssociationId || 'None',
        Tags[?Key=='$own_address_tag'].Value | [0] || 'None']" || result=1
    echo "$reply"
    return "$result"
}

# elastic_ip KEY [LIST]: prints the first four fields of an Elastic IP, by its allocation ID, by its place, or by the
# interface for which it was allocated. The default list is the one on which the plan is based.
elastic_ip() {
    local allocation ip place association owner
    while read -r allocation ip place association owner; do
        # An address that has since become a VIP, or been given to a different machine, is no longer the node's.
        among "${place%/*}" None "$owner" && ! among "$allocation" "${vips[@]}" || owner=None
        among "$1" "$allocation" "$place" "$owner" || continue
        echo "$allocation $ip $place $association"
        return
    done <<<"${2-$elastic_ips}"
    echo "None None $nowhere None"
}

# current_binding ALLOCATION: prints the address's place and association ID as EC2 shows them now, or `unknown`.
current_binding() {
    local list allocation=None binding
    ! list=$(list_elastic_ips) || read -r allocation _ binding <<<"$(elastic_ip "$1" "$list")"
    [[ $allocation != None ]] || binding='unknown unknown'
    echo "$binding"
}

current_place() { current_binding "$1" | cut -d ' ' -f 1; }

# current_occupant PLACE: prints the allocation ID of the address that EC2 shows there now, None, or `unknown`.
current_occupant() {
    local list
    list=$(list_elastic_ips) || { echo unknown && return; }
    elastic_ip "$1" "$list" | cut -d ' ' -f 1
}

# find_elastic_ip ALLOCATION [EXPECTED_IP]
find_elastic_ip() {
    local ip
    read -r _ ip _ <<<"$(elastic_ip "$1")"
    [[ $ip != None ]] || fail "this account has no Elastic IP $1 in $region; check vipward.toml. $regenerate"
    echo "The VIP $1 is $ip."
    vips+=("$1")

    [[ -z $2 || $2 == "$ip" ]] ||
        obstacle "You have told \`vipward init\` that the VIP is $2, but $1 is $ip. Run \`sudo vipward init" \
            "--start\` again, with the right allocation ID."
}

# note_holder ALLOCATION
note_holder() {
    local ip place
    read -r _ ip place _ <<<"$(elastic_ip "$1")"
    if [[ $place == "$nowhere" ]]; then
        note "$ip is not associated, so it serves no clients until a master claims it."
    elif [[ -z $(node_at "$place") ]]; then
        note "$ip is in use by ${place%/*}. The cluster takes it only after \`sudo vipward bootstrap\`."
    fi
}

# plan_binding ALLOCATION NAME PRIVATE_IP
plan_binding() {
    local primary target own occupant occupant_ip ip place
    primary=$(primary_place "$2") || exit
    target=${primary%/*}/$3
    read -r own _ <<<"$(elastic_ip "${primary%/*}")"
    read -r occupant occupant_ip _ <<<"$(elastic_ip "$target")"
    read -r _ ip place _ <<<"$(elastic_ip "$1")"

    among "$occupant" None "$1" "$own" ||
        obstacle "$2's address $3 already has the Elastic IP $occupant_ip. Choose a different address."

    if [[ $place == "$primary" && $place != "$target" ]]; then
        plan_own_address "$2" "${primary%/*}"
        plan_move "Move $ip from ${primary#*/} to $3, and give $2 its own Elastic IP." "$ip" "$2" swap "$1" "$2" "$target"
    elif [[ ${place%/*} == "${primary%/*}" && $place != "$target" ]]; then
        note "$ip is on ${place#*/} instead of $3. The next switchover corrects that."
    fi
}

# plan_own_address NAME INTERFACE
plan_own_address() {
    [[ $(elastic_ip "$2") != None* ]] ||
        add_step main "Allocate an Elastic IP for $1. $address_cost" allocate_own_address "$1" "$2"
}

# allocate_own_address NAME INTERFACE
allocate_own_address() {
    call ec2 allocate-address --domain vpc --tag-specifications \
        "ResourceType=elastic-ip,Tags=[{Key=$own_address_tag,Value=$2},{Key=Name,Value=$cluster-$1}]"
}

# own_address INTERFACE: prints the allocation ID and the public IP, as soon as EC2 lists them.
own_address() {
    local deadline=$((SECONDS + api_seconds)) list
    until list=$(list_elastic_ips) && [[ $(elastic_ip "$1" "$list") != None* ]]; do
        ((SECONDS < deadline)) || fail "EC2 does not list the Elastic IP that was allocated for $1; run this script again"
        sleep 2
    done
    elastic_ip "$1" "$list" | cut -d ' ' -f 1,2
}

# bind_address ALLOCATION PLACE [OTHER_PLACE]: repeats the association until EC2 shows it, or prints why it does not. It
# stops if the address appears on the interface of neither place, because a new master has then claimed it.
bind_address() {
    local deadline=$((SECONDS + api_seconds)) next_call=0 reply problem place
    while true; do
        if ((SECONDS >= next_call)); then
            if attempt ec2 associate-address --allocation-id "$1" --network-interface-id "${2%/*}" \
                --private-ip-address "${2#*/}" --allow-reassociation; then
                problem="EC2 has accepted the association of $1 with ${2#*/}, but does not show it."
                next_call=$((SECONDS + 10))
            else
                problem="The association of $1 with ${2#*/} has failed: $reply"
            fi
        fi

        place=$(current_place "$1")
        [[ $place != "$2" ]] || return 0
        among "${place%/*}" unknown None "${2%/*}" "${3%/*}" || { echo "$1 has moved to $place meanwhile." && return 1; }
        ((SECONDS < deadline)) || { echo "$problem" && return 1; }
        sleep 1
    done
}

# unbind_address ALLOCATION: repeats the disassociation until EC2 shows it, or prints why it does not.
unbind_address() {
    local deadline=$((SECONDS + api_seconds)) reply problem="EC2 does not show that $1 is disassociated." association
    while read -r _ association <<<"$(current_binding "$1")" && [[ $association != None ]]; do
        ((SECONDS < deadline)) || { echo "$problem" && return 1; }
        [[ $association == unknown ]] || attempt ec2 disassociate-address --association-id "$association" ||
            problem="The disassociation of $1 has failed: $reply"
        sleep 1
    done
}

# --- The way to the API --------------------------------------------------------------------------------------------

# default_route SUBNET: prints the target of the subnet's IPv4 default route, or None.
default_route() {
    local target subnets found=None
    look_up ec2 describe-route-tables --filters "Name=vpc-id,Values=$vpc" --query "RouteTables[].[
        (Routes[?DestinationCidrBlock=='0.0.0.0/0' && State!='blackhole'] | [0] |
        NatGatewayId || NetworkInterfaceId || TransitGatewayId || GatewayId || State) || 'None',
        join(' ', [Associations[].SubnetId, Associations[?Main].RouteTableId][])]"
    while read -r target subnets; do
        [[ " $subnets " != *" $1 "* ]] || { found=$target && break; }
        # Only the main table is followed by its own ID. It applies to the subnets that have no other.
        [[ $subnets != *rtb-* ]] || found=$target
    done <<<"$reply"
    echo "$found"
}

# Prints the ID of the VPC's endpoint for the EC2 API, if it has one that the nodes would use.
ec2_endpoint() {
    look_up ec2 describe-vpc-endpoints --filters "Name=vpc-id,Values=$vpc" --query "VpcEndpoints[?PrivateDnsEnabled &&
        ends_with(ServiceName || '', '.$region.ec2') && (State=='available' || State=='Available')].VpcEndpointId"
    echo "$reply"
}

# plan_api_access NAME [VIP]: every load balancer must reach the API without a VIP. `VIP` is an Elastic IP that has no
# private_ip, and so displaces the public IP of the node's primary address.
plan_api_access() {
    local facts primary subnet_id public is_first_interface own own_ip route endpoint
    # The node's own traffic leaves through the first interface of its instance.
    facts=$(select_node "$1" && device_of_vips=$device && select_interface "$instance" &&
        echo "$interface/$primary_ip $subnet $public_ip $((device_of_vips == 0))") || exit
    read -r primary subnet_id public is_first_interface <<<"$facts"
    read -r own own_ip _ <<<"$(elastic_ip "${primary%/*}")"
    route=$(default_route "$subnet_id") || exit
    endpoint=$(ec2_endpoint) || exit

    if [[ $own != None && $public == None && -z $2 ]]; then
        # This also completes a swap that was killed halfway.
        add_step main "Give $1 its own Elastic IP, $own_ip." give_own_address "$primary"
    elif [[ $endpoint ]]; then
        note "Untested: the way from the load balancers to the EC2 API, through the endpoint $endpoint."
    elif [[ $route == None ]]; then
        note "Untested: the way from $1 to the EC2 API. Its subnet has no default route, so it needs a proxy."
    elif [[ $route != igw-* ]]; then
        note "Untested: the way from $1 to the EC2 API, through $route."
    elif [[ $2 ]] && ((is_first_interface)); then
        gap "The VIP $2 displaces the public IP of $1, which then cannot reach the EC2 API after a failover, unless it" \
            "uses a proxy. Give the VIP a private_ip, or create a VPC endpoint for EC2 (docs/aws.md)."
    elif [[ $public == None ]]; then
        plan_own_address "$1" "${primary%/*}"
        add_step main "Give $1 that Elastic IP, because it has no other way to the EC2 API." give_own_address "$primary"
    fi

    among "$own_ip" None "$public" || [[ $(elastic_ip "$primary") == None* ]] || is_vip_at "$primary" ||
        note "$1 does not need the Elastic IP $own_ip ($own) that this script has allocated. You can release it."
}

# is_vip_at PLACE
is_vip_at() { among "$(elastic_ip "$1" | cut -d ' ' -f 1)" "${vips[@]}"; }

# give_own_address PLACE
give_own_address() {
    local own problem
    own=$(own_address "${1%/*}") || exit
    ! among "$(elastic_ip "$1" "$(list_elastic_ips)" | cut -d ' ' -f 1)" "${vips[@]}" ||
        fail "a VIP has moved to ${1#*/} meanwhile; run this script again"
    problem=$(bind_address "${own% *}" "$1") || fail "$problem"$'\nFix the cause, and run this script again.'
}

# --- Automatic public IPs ------------------------------------------------------------------------------------------

# The nodes that keep their automatic public IP in this run.
unchanged_nodes=()

# plan_lasting_address NAME: EC2 may withdraw the automatic public IP of an instance that gets an Elastic IP VIP.
plan_lasting_address() {
    local facts primary public
    facts=$(select_node "$1" && select_interface "$instance" && echo "$interface/$primary_ip $public_ip") || exit
    read -r primary public <<<"$facts"
    [[ $public != None && $(elastic_ip "$primary") == None* ]] || return 0
    ! among "$1" "${unchanged_nodes[@]}" || return 0

    if is_this_machine "$1"; then
        note "This machine is $1, so it keeps its automatic public IP, $public, which EC2 may withdraw. To give it an" \
            "Elastic IP, run this script in AWS CloudShell."
        return
    fi
    [[ $(elastic_ip "${primary%/*}") != None* ]] ||
        add_step main "Allocate an Elastic IP for $1, if the quota allows. It costs the same as the automatic IP that it replaces." \
            allocate_if_possible "$1" "${primary%/*}" "$public"
    add_step public-ips "Replace $1's automatic public IP, $public, which EC2 may withdraw, with its own Elastic IP." \
        replace_automatic_address "$1" "$primary" "$public"
}

# keep_automatic_address NAME PUBLIC_IP REASON...
keep_automatic_address() {
    unchanged_nodes+=("$1") is_skipped=yes
    paragraph 'skipped: ' "$1 keeps its automatic public IP, $2. ${*:3}"
}

# allocate_if_possible NAME INTERFACE PUBLIC_IP
allocate_if_possible() {
    local error
    error=$(allocate_own_address "$1" "$2" 2>&1) && return
    [[ $error == *AddressLimitExceeded* ]] || fail "${error#error: }"
    keep_automatic_address "$1" "$3" 'The quota of Elastic IPs is exhausted; raise it, and run this script again.'
}

# replace_automatic_address NAME PLACE PUBLIC_IP
replace_automatic_address() {
    local own own_ip
    ! among "$1" "${unchanged_nodes[@]}" || return 0
    own=$(own_address "${2%/*}") || exit
    read -r own own_ip <<<"$own"

    if ! confirm "Give $1 the address $own_ip now?" "$1's outgoing traffic will come from $own_ip, which is then also" \
        "its address for SSH. Add that address to every allow-list that has $3 before you answer. The change ends all" \
        "connections through $3, and EC2 does not return that address."; then
        keep_automatic_address "$1" "$3" "AWS charges for $own_ip until you run this script again, or release $own."
        return
    fi

    among "$(current_occupant "$2")" None "$own" ||
        fail "$1's public IP has changed meanwhile, or EC2 does not show it. Run this script again."
    give_own_address "$2"
    echo "done: Give $1 the address $own_ip."
}

# --- Testing the site ----------------------------------------------------------------------------------------------

# A new association may take this long to carry traffic.
readonly site_seconds=30
# After a move, the old association may still answer for this long.
readonly settle_seconds=10

can_connect() {
    local result=''
    exec 4< <(exec 2>/dev/null 3<>"/dev/tcp/$1/$2" && echo connected)
    read -rt 5 result <&4 || kill -KILL "$!" 2>/dev/null || true
    [[ $result ]]
}

# fetch IP URL: describes the response of that IP, whichever host the URL names. A second line has a redirect's URL.
# Digits and the nodes' names in the page do not count, because they mostly identify the time and the server.
fetch() {
    local output status type location target='' page name title=''
    # A rate limit must not refuse the request.
    sleep 1
    output=$(curl -qsgk --noproxy '*' -m 5 --connect-to "::$1:" -w '\n%{redirect_url}\n%{http_code};%{content_type}' \
        "$2" | LC_ALL=C tr -cd '\n -~' | tail -c 1000000)
    IFS=';' read -r status type _ <<<"${output##*$'\n'}"
    [[ $status == [1-5]?? ]] || return 0

    output=${output%$'\n'*}
    location=${output##*$'\n'} page=${output%$'\n'*}
    [[ ! $location =~ ^[a-z]+://[^/?\;]* ]] || target=${BASH_REMATCH[0]}
    for name in "${node_names[@]}"; do page=$(sed -E "s/${name//./\\.}//g" <<<"$page"); done
    page=$(tr -d '0-9;\n' <<<"$page")
    [[ ! $page =~ \<title\>([^\<]{1,60}) ]] || title=${BASH_REMATCH[1]}
    printf " status %s; type '%s'; redirect '%s'; title '%s'; checksum %s;\n%s\n" "$status" "$type" "$target" \
        "$title" "$(cksum <<<"$page" | cut -d ' ' -f 1)" "$location"
}

# request IP PORT/PROTOCOL VIP: describes the response, from its most general property to its most specific one. Each
# property ends with a semicolon. The result is a redirect only if it does not lead to a response of the same host.
request() {
    local port=${2%/*} protocol=${2#*/} host=${site_host:-$3} url first='' response
    can_connect "$1" "$port" || { echo 'no connection;' && return; }
    printf 'a connection;'
    if [[ $protocol == tcp ]] || ! command -v curl >/dev/null; then echo && return; fi

    url=$protocol://$host:$port/
    for _ in 1 2 3 4 5; do
        { IFS= read -r response && read -r url; } <<<"$(fetch "$1" "$url")" || url=''
        [[ $response != ' status '[!3]* ]] || { echo "$response" && return; }
        first=${first:-$response}
        [[ ${url,,} =~ ^https?://"${host,,}"(:[0-9]+)?([/?]|$) ]] || break
    done
    echo "$first"
}

# observe_site VIP: prints a line for each port that accepts connections, with the properties that two responses share.
observe_site() {
    local port first second shared status
    for port in "${site_ports[@]}"; do
        first=$(request "$1" "$port" "$1")
        [[ $first != 'no connection;' ]] || continue
        second=$(request "$1" "$port" "$1") shared=$first
        while [[ $shared != 'a connection;' && $second != "$shared"* ]]; do shared=${shared%;*;}\;; done
        # If the statuses differ, the better one counts, because a mere connection would pass any later error.
        for status in 2.. 3.. 403; do
            [[ $shared != 'a connection;' || ! $first$second =~ \ status\ $status\; ]] || shared+=${BASH_REMATCH[0]}
        done
        echo "$port $shared"
    done
}

# is_testable OBSERVATIONS: whether any port admits this machine. A redirect does not show that.
is_testable() { [[ $1 ]] && grep -qvE 'status (403|3..);' <<<"$1"; }

# without_checksum OBSERVATIONS
without_checksum() { sed -E 's/ checksum [0-9]+;//' <<<"$1"; }

# without_content OBSERVATIONS
without_content() { without_checksum "$1" | sed -E "s/ title '[^;]*;//"; }

# is_as_good RESPONSE EXPECTED IP PORT/PROTOCOL VIP: the response came from that IP.
is_as_good() {
    local current
    [[ $1 != "$2"* && ($2 != *'status 5'* || $1 != *'status '[23]*) ]] || return 0
    [[ $3 != "$5" && $1 == *'status '[23]* ]] || return 1

    # The site itself may have changed since it was observed.
    current=$(request "$5" "$4" "$5")
    [[ $1 == "$current" || ($2 != *'; checksum '* && $(without_checksum "$1") == "$(without_checksum "$current")") ]]
}

# compare_site IP VIP OBSERVATIONS SECONDS: fails unless each port responds on the IP as it did on the VIP, or succeeds
# where it had an error. It then prints the port and both responses, on three lines.
compare_site() {
    local deadline=$((SECONDS + $4)) port expected actual
    while read -r port expected; do
        [[ $port ]] || continue
        until actual=$(request "$1" "$port" "$2") && is_as_good "$actual" "$expected" "$1" "$port" "$2"; do
            ((SECONDS < deadline)) || { printf '%s\n' "${port%/*}" "$expected" "$actual" && return 1; }
            sleep 1
        done
    done <<<"$3"
}

# describe_difference DIFFERENCE PLACE_BEFORE PLACE_AFTER: names the first property that differs.
describe_difference() {
    local port expected actual index=0
    { read -r port && IFS=';' read -ra expected && IFS=';' read -ra actual; } <<<"$1"
    while [[ ${expected[index]} == "${actual[index]}" ]]; do index=$((index + 1)); done
    actual[index]=${actual[index]:-no response}
    printf 'Port %s gives %s %s, but %s %s.' "$port" "${expected[index]# }" "$2" "${actual[index]# }" "$3"
    ((index < 2)) || printf ' That is a different site.'
}

# test_before IP VIP OBSERVATIONS NAME PRIVATE_IP: the IP leads to that address. Prints the cause of a failure.
test_before() {
    local difference port listener lines=''
    difference=$(compare_site "$1" "$2" "$3" "$site_seconds") && return
    describe_difference "$difference" "on $2" "on $4's address $5"

    read -r port <<<"$difference"
    for listener in "${primary_listeners[@]}"; do
        [[ $listener != "tcp/$port "* || $is_undo ]] || lines+=$'\n  '${listener#* }
    done
    if [[ $lines ]]; then
        echo " On every load balancer, remove the IP address from this listener, and restart the load balancer:$lines"
    else
        echo " Check that the load balancer on $4 listens on all addresses: no \`listen\` or \`bind\` line for that port"
        echo "may name one. $([[ $is_undo ]] || echo "Also check that vipward is running on $4, because it adds $5.")"
    fi
    return 1
}

# test_after VIP OBSERVATIONS [ADVICE]: the content may have changed meanwhile. Prints the cause of a failure.
test_after() {
    local difference
    sleep "$settle_seconds"
    difference=$(compare_site "$1" "$1" "$(without_content "$2")" $((site_seconds - settle_seconds))) && return
    describe_difference "$difference" 'before the move' 'after it'
    echo "${3:+ $3}"
    return 1
}

# --- Moving a VIP that is in service -------------------------------------------------------------------------------

# plan_move DESCRIPTION VIP NAME COMMAND...: the move changes the public IP of that node. The command gets one more
# argument, `tested` or `untested`.
plan_move() {
    local observations ports listener port choice='choose the swap without a test, which --yes never does.'
    ! is_this_machine "$3" ||
        obstacle "This machine is $3, and would lose its connection to AWS in the middle of the swap. Run this script" \
            "in AWS CloudShell."

    observations=$(observe_site "$2")
    ports=" $(grep -v 'status 403;' <<<"$observations" | cut -d / -f 1 | tr '\n' ' ')"
    if is_testable "$observations"; then
        add_step swap "$1" "${@:4}" tested
        note "The swap's tests cover these TCP ports, which admit this machine:${ports% }."
        note_test_limits "$2" "$observations"
    elif [[ $observations ]]; then
        add_step swap "$1" "${@:4}" untested
        note "The swap cannot be tested, because $2 responds to this machine only with status 403, or with redirects" \
            "that the script cannot follow. That is normal if the site admits only a CDN, or has a different server" \
            "name than ${site_host:-$2}. Admit this machine, or $choice"
    else
        add_step swap "$1" "${@:4}" untested
        note "The swap cannot be tested, because $2 accepts no connection from this machine on port" \
            "${site_ports[*]%/*}. Check whether the site is down. If it is up, and admits only a CDN or certain" \
            "clients, admit this machine, or $choice"
    fi

    for listener in "${primary_listeners[@]}"; do
        port=${listener%% *}
        [[ $is_undo || ($port == tcp/* && $ports == *" ${port#*/} "*) ]] ||
            note "Untested: $port. The swap takes the VIP from this listener, unless you have removed its IP address:" \
                "${listener#* }"
    done
}

# note_test_limits VIP OBSERVATIONS
note_test_limits() {
    local port properties
    command -v curl >/dev/null ||
        { note 'Without curl, the tests only connect, and cannot compare the responses.' && return; }
    while read -r port properties; do
        case ${port#*/}:$properties in
        tcp:*) ;;
        *:'a connection;') note "The tests only connect to port ${port%/*}, which gives no consistent HTTP status." ;;
        *'; status 3'*) note "Port ${port%/*} responds with a redirect that the tests compare, but cannot follow." ;;
        *) note "The tests request only the server name ${site_host:-$1}. Check any other site yourself." ;;
        esac
    done <<<"$2"
}

# confirm_move tested|untested WARNING...
confirm_move() {
    if [[ $1 == tested ]]; then
        confirm 'Make the swap now?' "${@:2}" \
            'The script tests the site before and after, and reverses a swap that fails.'
    elif [[ $mode == ask ]]; then
        confirm 'Make the swap WITHOUT A TEST?' "${@:2}" 'The script cannot tell whether the site still works afterwards.'
    else
        printf '\nThe swap cannot be tested, so --yes does not make it.\n'
        return 1
    fi
}

# require_unmoved ALLOCATION PLACE: the plan may be old, because a question can stay open for any length of time.
require_unmoved() {
    [[ $(current_place "$1") == "$2" ]] ||
        fail "$1 has moved meanwhile, or EC2 does not show it. Nothing was moved; run this script again."
}

# observe_before_move VIP tested|untested
observe_before_move() {
    local observations
    observations=$(observe_site "$1")
    [[ $2 == untested ]] || is_testable "$observations" || fail "$1 no longer admits this machine, so it was not moved"
    echo "$observations"
}

# swap ALLOCATION NAME PLACE tested|untested: the VIP moves to that place, and the node's own Elastic IP replaces it.
swap() {
    local primary vip own own_ip observations problem
    primary=$(primary_place "$2") || exit
    read -r _ vip _ <<<"$(elastic_ip "$1")"
    own=$(own_address "${primary%/*}") || exit
    read -r own own_ip <<<"$own"

    confirm_move "$4" "$2's outgoing traffic will come from $own_ip. Add that address to every allow-list that has" \
        "$vip before you answer. The swap ends all connections through $vip, including SSH sessions, and new ones can" \
        'fail for some seconds.' || return 1
    require_unmoved "$1" "$primary"
    observations=$(observe_before_move "$vip" "$4") || exit

    if [[ $observations ]]; then
        problem=$(rehearse_swap "$own" "$own_ip" "$3" "$vip" "$observations" "$2")
    else
        require_unmoved "$1" "$primary"
        problem=$(unbind_address "$own")
    fi || fail "$problem"$'\n'"$vip was not moved. Fix the cause, and run this script again. It reuses $own_ip" \
        "($own), which stays allocated."
    [[ $4 == untested ]] || echo "done: Test the site on ${3#*/}."

    move_vip "$2" "$1" "$own" "$primary" "$3" "$observations"
}

# rehearse_swap OWN OWN_IP PLACE VIP OBSERVATIONS NAME: tests the site through the node's own Elastic IP, and frees that
# address again. Prints the cause of a failure.
rehearse_swap() {
    local deadline=$((SECONDS + api_seconds)) reply occupant result=0
    # Only a refused request is repeated. A duplicate that took effect after the swap would displace the VIP.
    while occupant=$(current_occupant "$3") && [[ $occupant != "$1" ]]; do
        [[ $occupant == None ]] ||
            { echo "${3#*/} has a different Elastic IP now, or EC2 does not show that it is free." && return 1; }
        ! AWS_MAX_ATTEMPTS=1 attempt ec2 associate-address --allocation-id "$1" --network-interface-id "${3%/*}" \
            --private-ip-address "${3#*/}" --no-allow-reassociation || break
        [[ $reply =~ $not_yet_visible|$throttled && $SECONDS -lt $deadline ]] ||
            { echo "aws ec2 associate-address failed: $reply" && return 1; }
        sleep 2
    done
    until [[ $(current_place "$1") == "$3" ]]; do
        ((SECONDS < deadline)) || { echo "EC2 does not show $2 on ${3#*/}." && return 1; }
        sleep 1
    done

    test_before "$2" "$4" "$5" "$6" "${3#*/}" || result=1
    # A different run may have completed the swap, and the node then needs the address.
    among "$(current_place "$1")" "$3" "$nowhere" unknown || { echo "$2 has moved during the test." && return 1; }
    unbind_address "$1" && return "$result"
}

# move_vip NAME ALLOCATION OWN FROM TO OBSERVATIONS: one of the two places is the node's primary address. OWN is the
# Elastic IP that is on that address while the VIP is not, or None.
move_vip() {
    local result=0 signal=''
    require_unmoved "$2" "$4"

    echo 'Ctrl-C now waits for the end of the swap. If this session is lost and the site fails, restore it with:'
    print_restoration "$@"

    # The subshell and its programs ignore the signals. This shell handles them when the subshell has ended.
    trap 'signal=yes' HUP INT QUIT TERM
    (
        trap '' HUP INT QUIT TERM PIPE TSTP
        # A request that hangs must not use up the time for the retries.
        # shellcheck disable=SC2317 # `attempt` calls it.
        aws() { AWS_MAX_ATTEMPTS=1 command aws --cli-connect-timeout 5 --cli-read-timeout 15 "$@"; }
        move_or_restore "$@"
    ) || result=$?
    trap - HUP INT QUIT TERM

    ((result == 0)) || exit 1
    [[ -z $signal ]] || fail 'interrupted after the swap, which is complete; run this script again to verify the rest'
}

# place_vip NAME ALLOCATION OWN FROM TO: no call relies on EC2 to displace an address. Prints the cause of a failure.
place_vip() {
    local primary
    primary=$(primary_place "$1")
    if [[ $5 == "$primary" ]]; then
        { [[ $3 == None ]] || unbind_address "$3"; } && bind_address "$2" "$5" "$4"
    else
        bind_address "$2" "$5" "$4" && { [[ $3 == None ]] || bind_address "$3" "$primary"; }
    fi
}

# move_or_restore NAME ALLOCATION OWN FROM TO OBSERVATIONS: nothing in here may exit halfway, not even a failed `echo`.
move_or_restore() {
    local vip problem place primary advice="A backend's allow-list may lack the new public IP of $1."
    read -r _ vip _ <<<"$(elastic_ip "$2")"
    primary=$(primary_place "$1")

    if problem=$(place_vip "${@:1:5}" && test_after "$vip" "$6" "$advice" && require_place "$2" "$5" "$4"); then
        echo "done: Move $vip to ${5#*/}."
        ! is_testable "$6" || echo 'done: Test the site again.'
        return 0
    fi
    echo "error: $problem" >&2

    place=$(current_place "$2")
    if ! among "${place%/*}" unknown None "${4%/*}" "${5%/*}"; then
        echo "$vip stays there, because a different master has claimed it. Run this script again." >&2
        [[ $3 == None ]] || bind_address "$3" "$primary" >&2
        report_cut_off "$1" "$2" >&2
        return 1
    fi

    echo "Returning $vip to ${4#*/}." >&2
    # If the node's own address cannot be freed, the VIP must displace it.
    if { place_vip "${@:1:3}" "$5" "$4" || { [[ $4 == "$primary" ]] && bind_address "$2" "$4"; }; } >&2; then
        if problem=$(test_after "$vip" "$6"); then
            echo "$vip is on ${4#*/} again$(! is_testable "$6" || echo ', and the site responds as before')."
            echo 'Fix the cause, and run this script again.'
        else
            echo "$vip is on ${4#*/} again, but the site has not recovered. $problem"
        fi >&2
    fi
    {
        report_cut_off "$1" "$2"
        echo 'EC2 can still carry out a delayed request. If the site fails now or later, restore it with:'
        print_restoration "$@"
    } >&2
    return 1
}

# require_place ALLOCATION PLACE FORMER_PLACE: the last look at a move. Prints the cause of a failure.
require_place() {
    local deadline=$((SECONDS + api_seconds)) place
    # A daemon that is still running takes up to ten seconds to reclaim a VIP from a different node.
    [[ ${2%/*} == "${3%/*}" ]] || sleep 10
    while place=$(current_place "$1") && [[ $place == unknown ]] && ((SECONDS < deadline)); do sleep 1; done

    [[ $place != "$2" ]] || return 0
    echo "The place of $1 is now $place instead of $2.${is_undo:+ Check that every daemon is stopped.}"
    return 1
}

# report_cut_off NAME ALLOCATION
report_cut_off() {
    local consequence='reach the AWS API, an arbiter and the backends outside the VPC' vip
    read -r _ vip _ <<<"$(elastic_ip "$2")"
    case $(current_place "$2") in
    "$nowhere") echo "CUT OFF: $vip is not associated, so no client reaches the site." ;;
    unknown) echo "EC2 does not show where $vip is, so it is unknown whether clients reach the site." ;;
    esac
    case $(public_ip_of "$1" 2>/dev/null) in
    None) echo "CUT OFF: $1 has no public IP, which it needs to $consequence." ;;
    '') echo "It is unknown whether $1 has a public IP, which it needs to $consequence." ;;
    esac
}

# print_restoration NAME ALLOCATION OWN FROM: the commands that restore the state before the move.
print_restoration() {
    local primary command="  aws ec2 associate-address --region $region --allow-reassociation --allocation-id"
    primary=$(primary_place "$1")
    echo "$command $2 --network-interface-id ${4%/*} --private-ip-address ${4#*/}"
    [[ $4 == "$primary" || $3 == None ]] ||
        echo "$command $3 --network-interface-id ${primary%/*} --private-ip-address ${primary#*/}"
}

# --- The way back --------------------------------------------------------------------------------------------------

# What the user can delete after --undo: commands for what has this script's tags, and descriptions of the rest.
deletions=() leftovers=()
# The nodes whose primary address has a VIP after --undo.
keepers=()

deletion() { among "  aws $* --region $region" "${deletions[@]}" || deletions+=("  aws $* --region $region"); }

leftover() { among "$*" "${leftovers[@]}" || leftovers+=("$*"); }

# plan_return ALLOCATION
plan_return() {
    local ip place name primary public loss='' holder
    read -r _ ip place _ <<<"$(elastic_ip "$1")"
    holder=$(node_at "$place")
    name=${chosen_node:-$holder}
    if [[ $place == "$nowhere" && -z $name ]]; then
        note "$ip is not associated, so it serves no clients. It stays as it is."
        return
    fi
    [[ $holder || $place == "$nowhere" ]] || { note "$ip is not on a load balancer, so it stays as it is." && return; }
    if [[ $chosen_node ]] && ((${#vips[@]} > 1)); then
        obstacle 'A primary address takes only one Elastic IP. Omit the node, so that each VIP stays on its own.'
        return
    fi

    primary=$(primary_place "$name") || exit
    [[ $place != "$nowhere" ]] ||
        fail "$ip is not associated, so no client reaches the site. Stop vipward on every node, run this command," \
            "which replaces any public IP of $name, and then run this script again:"$'\n'"$(
                print_restoration "$name" "$1" None "$primary"
            )"
    if [[ $place == "$primary" ]]; then
        keepers+=("$name")
    elif is_vip_at "$primary" || among "$name" "${keepers[@]}"; then
        gap "$ip stays on ${place#*/}, because a different VIP has the primary address of $name. Configure" \
            "${place#*/} in the operating system, or $ip stops working at the next reboot (docs/uninstall.md)."
    else
        keepers+=("$name")
        public=$(public_ip_of "$name") || exit
        [[ $public == None ]] || loss=" $name loses its public IP $public."
        [[ $public == None || $(elastic_ip "$primary") != None* ]] || loss+=' EC2 does not return an automatic address.'
        [[ $public != None ]] || note "$name has no public IP, so the site can be tested only after the swap."
        [[ $holder == "$name" ]] || ! is_this_machine "$holder" ||
            obstacle "This machine is $holder, whose connections the swap ends. Run this script in AWS CloudShell."
        plan_move "Move $ip from ${place#*/} ($holder) to ${primary#*/} ($name).$loss" "$ip" "$name" \
            swap_back "$1" "$name" "$public"
    fi
}

# swap_back ALLOCATION NAME PUBLIC_IP tested|untested: the VIP replaces that public IP on the node's primary address.
swap_back() {
    local primary vip place own observations problem
    primary=$(primary_place "$2") || exit
    read -r _ vip place _ <<<"$(elastic_ip "$1")"
    read -r own _ <<<"$(elastic_ip "$primary")"

    confirm_move "$4" "Stop vipward on every node before you answer. $2's outgoing traffic will come from $vip, which" \
        "must be in the allow-lists of the services that it calls. The swap ends all connections through $vip and to" \
        "$2, including SSH sessions, and new ones can fail for some seconds." || return 1
    require_unmoved "$1" "$place"
    [[ $(current_occupant "$primary") == "$own" ]] ||
        fail "$2's public IP has changed meanwhile, or EC2 does not show it. Nothing was moved; run this script again."
    observations=$(observe_before_move "$vip" "$4") || exit
    # A page may name the machine that has served it. The title still tells one site from another.
    [[ ${place%/*} == "${primary%/*}" ]] || observations=$(without_checksum "$observations")

    if [[ $3 != None ]]; then
        problem=$(test_before "$3" "$vip" "$observations" "$2" "${primary#*/}") ||
            fail "$problem"$'\n'"$vip was not moved. Fix the cause, and run this script again."
        [[ $4 == untested ]] || echo "done: Test the site on ${primary#*/}."
    fi
    move_vip "$2" "$1" "$own" "$place" "$primary" "$observations"
}

# list_node_leftovers NAME [PRIVATE_IP...]: the addresses are the node's `private_ip` values.
list_node_leftovers() {
    local own own_ip place association address
    among "$1" "${node_names[@]}" || return 0
    select_node "$1"

    read -r own own_ip place association <<<"$(elastic_ip "$interface")"
    if ! among "$place" "$nowhere" "$interface/$primary_ip"; then
        leftover "The Elastic IP $own_ip ($own), which was allocated for $1, but is now on ${place#*/}."
    elif [[ $own != None ]]; then
        [[ $place == "$nowhere" ]] || deletions+=("  # The next two commands take the public IP $own_ip from $1.")
        [[ $place == "$nowhere" ]] || deletion ec2 disassociate-address --association-id "$association"
        deletion ec2 release-address --allocation-id "$own"
    fi
    among "$cluster" "$instance_tag" "$interface_tag" &&
        deletion ec2 delete-tags --resources "$instance" "$interface" --tags "Key=$cluster_tag,Value=$cluster"

    for address in "${@:2}"; do
        [[ " $addresses " != *" $address "* ]] || is_vip_at "$interface/$address" ||
            leftover "The private address $address of $1 ($interface)."
    done
    [[ $checks_source != False ]] || leftover "The disabled source/destination check of $1 ($interface)."
    leftover "The rules for the traffic between the nodes, in ${groups%% *}."
    [[ $profile_arn == None ]] || list_role_leftovers "${profile_arn##*/}" "$instance"
}

# list_role_leftovers PROFILE INSTANCE
list_role_leftovers() {
    local role others name document policies=() is_shared='' detach
    look_up iam get-instance-profile --instance-profile-name "$1" --query 'InstanceProfile.Roles[0].RoleName'
    role=$reply
    [[ $role != None ]] || return 0

    look_up iam list-role-policies --role-name "$role" --query PolicyNames
    for name in $reply; do
        [[ ${name%+*} == "vipward-$cluster" ]] || { is_shared=yes && continue; }
        document=$(regional_policy "$role" "$name") || exit
        if [[ $document ]]; then policies+=("$name"); else is_shared=yes; fi
    done
    others=$(other_role_members "$role") || exit
    [[ $is_region_listed ]] || is_shared=yes
    look_up iam list-attached-role-policies --role-name "$role" --query 'AttachedPolicies[].PolicyName'
    [[ -z $reply ]] || is_shared=yes
    # This script creates only the instance profile that has the role's name.
    look_up iam list-instance-profiles-for-role --role-name "$role" --query 'InstanceProfiles[].InstanceProfileName'
    [[ $reply == "$(own_role)" ]] || is_shared=yes

    look_up iam get-role --role-name "$role" --query "Role.Tags[?Key=='$cluster_tag'].Value | [0]"
    if [[ $reply != "$cluster" || $others || $is_shared ]]; then
        [[ $reply != "$cluster" ]] ||
            leftover "The role $role, which has this script's tag, but may have other policies, profiles or instances."
        ((${#policies[@]} == 0)) ||
            leftover "The policy ${policies[*]} of the role $role${others:+, which $others also has}."
        return
    fi

    # Every instance must have left the profile before the profile is deleted.
    look_up ec2 describe-iam-instance-profile-associations --filters "Name=instance-id,Values=$2" \
        --query "IamInstanceProfileAssociations[?InstanceId=='$2'].AssociationId"
    for detach in $reply; do
        detach="  aws ec2 disassociate-iam-instance-profile --association-id $detach --region $region"
        deletions=("$detach" "${deletions[@]}")
    done
    deletion iam remove-role-from-instance-profile --instance-profile-name "$1" --role-name "$role"
    deletion iam delete-instance-profile --instance-profile-name "$1"
    for name in "${policies[@]}"; do deletion iam delete-role-policy --role-name "$role" --policy-name "$name"; done
    deletion iam delete-role --role-name "$role"
}

# Lists the Elastic IPs that this script has allocated for interfaces that no longer exist.
list_orphaned_addresses() {
    local allocation ip place owner
    while read -r allocation ip place _ owner; do
        [[ $owner != eni-* || $place != "$nowhere" ]] || select_interface "$owner" || among "$allocation" "${vips[@]}" ||
            leftover "The unused Elastic IP $ip ($allocation), which was allocated for $owner," \
                "perhaps of a different cluster."
    done <<<"$elastic_ips"
}

# --- Main ----------------------------------------------------------------------------------------------------------

usage() {
    echo "usage: bash $0 [--undo [NODE]] [--dry-run | --yes] [--vpc VPC_ID]"
    exit "$1"
}

# Reads the account, and plans whatever differs from the state that the nodes need.
make_plan() {
    sections=() descriptions=() commands=() notes=() obstacles=() gaps=() reservations=() vips=() keepers=()
    node_names=() node_interfaces=() node_instances=() deletions=() leftovers=()
    find_nodes
    [[ -z $chosen_node ]] || among "$chosen_node" "${node_names[@]}" ||
        fail "$chosen_node is not one of the load balancers (${node_names[*]})"
    if [[ $is_undo ]]; then plan_undo; else plan; fi
}

# Plans again until nothing is left to do. AWS can take a while to show a change.
verify() {
    local deadline=$((SECONDS + api_seconds))
    until make_plan >/dev/null && ((${#commands[@]} + ${#obstacles[@]} == 0)); do
        if ((SECONDS >= deadline)); then
            print_list 'AWS does not show these changes:' "${descriptions[@]}" "${obstacles[@]}" >&2
            fail 'the result differs from the plan; run this script again'
        fi
        sleep 3
    done
}

print_ssh_addresses() {
    local name items=()
    for name in "${node_names[@]}"; do
        select_node "$name"
        [[ $public_ip != None ]] || public_ip="$primary_ip (it has no public IP)"
        items+=("$name: $public_ip")
    done
    print_list 'Addresses for SSH:' "${items[@]}"
}

mode=ask is_undo='' chosen_node=''
while (($# > 0)); do
    case $1 in
    --undo) is_undo=yes && if [[ $2 && $2 != -* ]]; then chosen_node=$2 && shift; fi ;;
    --dry-run) mode=dry-run ;;
    --yes) [[ $mode == dry-run ]] || mode=yes ;;
    --vpc) [[ $2 == vpc-* ]] || usage 2 >&2 && vpc=$2 && shift ;;
    -h | --help) usage 0 ;;
    *) usage 2 >&2 ;;
    esac
    shift
done

command -v aws >/dev/null || fail 'the AWS CLI is not installed; run this script in AWS CloudShell'
region=${region:-${AWS_REGION:-${AWS_DEFAULT_REGION:-$(aws configure get region || true)}}}
[[ $region =~ ^[a-z0-9-]+$ ]] || fail 'vipward.toml names no valid region; set AWS_REGION'
export AWS_REGION=$region AWS_DEFAULT_REGION=$region AWS_PAGER='' AWS_CLI_AUTO_PROMPT=off

make_plan
if ((${#obstacles[@]} > 0)); then
    print_list 'Nothing was changed, because:' "${obstacles[@]}" >&2
    [[ ${obstacles[*]} != *'Choose a different'* && ${obstacles[*]} != *'different name'* ]] ||
        printf '\n%s\n' "$regenerate" >&2
    exit 1
fi

print_section main 'Plan:'
print_section return-routes 'The return routes, after a separate question:'
print_section swap 'The swap, after a separate question:'
print_section public-ips 'New public IPs, each after a separate question:'
print_list 'Notes:' "${notes[@]}"

if ((${#commands[@]} > 0)); then
    print_list 'This script cannot fix:' "${gaps[@]}"
    if [[ $mode == dry-run ]]; then
        printf '\nThis was a dry run, so nothing was changed.\n'
        exit 0
    fi

    is_complete=yes
    apply main 'Make these changes?' || fail 'you have declined, so nothing was changed'
    apply return-routes 'Create the return routes?' \
        "The return routes send the real servers' outgoing traffic through the master, so it stops while there" \
        'is none.' || is_complete=''
    apply swap || is_complete=''
    apply public-ips

    if [[ -z $is_complete ]]; then
        read_interfaces
        print_ssh_addresses
        [[ $mode != yes ]] || fail 'the swap was skipped; make the site testable, or run this script without --yes'
        fail 'some changes were declined; run this script again to make them'
    fi
    verify
fi

print_ssh_addresses
if [[ $is_undo ]]; then
    ((${#deletions[@]} == 0)) || printf '\n%s\n' "These commands delete what has this script's tags. It has not run them:"
    ((${#deletions[@]} == 0)) || printf '%s\n' "${deletions[@]}"
    print_list 'Review these, which have no tag, or which others may use:' "${leftovers[@]}"
fi
if ((${#gaps[@]} > 0)); then
    print_list 'Still missing:' "${gaps[@]}" >&2
    exit 1
fi

if [[ -z $is_undo ]]; then
    printf '\nAWS is prepared for the cluster %s.\n' "$cluster"
elif ((${#keepers[@]} > 0)); then
    printf '\nThe Elastic IP is on the primary address of %s, where it needs no daemon.\n' "${keepers[*]}"
    paragraph '' 'vipward must be stopped on every node, because a daemon can move the Elastic IP again. If one was' \
        'still running, stop it, and run this script with --undo again.'
fi
