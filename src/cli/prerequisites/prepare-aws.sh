#!/usr/bin/env bash
# Prepares an AWS account for one vipward cluster. Run it in AWS CloudShell, or wherever the AWS CLI (1 or 2) has an
# administrator's credentials:
#
#   bash prepare-aws.sh [--dry-run | --yes] [--vpc VPC_ID]
#
# It prints its plan and asks before it changes anything. A second run changes only what is still missing. The exit code
# is 0 if nothing is missing afterwards, or if a dry run has found no obstacle.
set -e

# --- The cluster ---------------------------------------------------------------------------------------------------

# BEGIN CLUSTER
cluster='' region='' vpc='' site_host='' site_ports=() policy='' policy_terms=()
plan() { :; }
# END CLUSTER

# --- Calls ---------------------------------------------------------------------------------------------------------

readonly cluster_tag=vipward:cluster
# Marks the Elastic IP that this script allocates for a node. The value is the node's interface.
readonly own_address_tag=vipward:own-address
# The errors with which AWS reports that it does not know a new resource yet.
readonly not_yet_visible='InvalidAllocationID\.NotFound|Invalid IAM Instance Profile|no associated IAM Roles|NoSuchEntity'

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
        [[ $reply =~ $not_yet_visible && $SECONDS -lt $deadline ]] ||
            fail "aws $1 $2 failed: $reply"$'\nFix the cause, and run this script again. It continues at this step.'
        sleep 2
    done
}

# --- The plan ------------------------------------------------------------------------------------------------------

sections=() descriptions=() commands=() notes=() obstacles=()

# among WORD WORD...
among() {
    local word
    for word in "${@:2}"; do [[ $word != "$1" ]] || return 0; done
    return 1
}

# add_step SECTION DESCRIPTION COMMAND...: each section has its own question.
add_step() {
    local command
    printf -v command '%q ' "${@:3}"
    among "$command" "${commands[@]}" || sections+=("$1") descriptions+=("$2") commands+=("$command")
}

# change DESCRIPTION ARGUMENT...
change() { add_step main "$1" call "${@:2}"; }

note() { among "$*" "${notes[@]}" || notes+=("$*"); }

obstacle() { among "$*" "${obstacles[@]}" || obstacles+=("$*"); }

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

# apply SECTION QUESTION [WARNING...]
apply() {
    local answer=yes index
    among "$1" "${sections[@]}" || return 0

    echo
    (($# < 3)) || paragraph '' "${@:3}"
    if [[ $mode == ask ]]; then
        printf '%s [y/N] ' "$2"
        read -r answer && [[ -t 0 ]] || echo
    fi
    among "$answer" y Y yes Yes YES || return 1

    for index in "${!sections[@]}"; do
        [[ ${sections[index]} == "$1" ]] || continue
        eval "${commands[index]}"
        [[ $1 == swap ]] || paragraph 'done: ' "${descriptions[index]}"
    done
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
    *) filter=addresses.private-ip-address ;;
    esac

    if [[ -z $vpc ]]; then
        look_up ec2 describe-network-interfaces --filters "Name=$filter,Values=$1" --query 'NetworkInterfaces[].VpcId'
        read -rd '' -a candidates <<<"$reply" || true
        vpc=${candidates[0]}
        [[ $vpc ]] || fail "no VPC in $region has $1; check that these credentials belong to the cluster's account"
        [[ $filter == attachment.* ]] || ((${#candidates[@]} == 1)) ||
            fail "several VPCs have $1 (${candidates[*]}); choose one with --vpc"
    fi

    read_interfaces
    look_up ec2 describe-instances --filters Name=instance-state-name,Values=pending,running,stopping,stopped \
        --query "Reservations[].Instances[].[InstanceId, InstanceType, IamInstanceProfile.Arn,
                 Tags[?Key=='$cluster_tag'].Value | [0] || 'None']"
    instances=$reply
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
        fail "no instance in $vpc ($region) has $2 ($1); check vipward.toml, and these credentials' account"
    fi
    [[ $2 == eni-* ]] || select_interface "$instance"

    node_names+=("$1") node_interfaces+=("$interface") node_instances+=("$instance")
    echo "$1 is $instance ($primary_ip) in $vpc."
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

# plan_role NAME: a node keeps its instance profile, if it has one.
plan_role() {
    local role=vipward-$cluster
    role=${role:0:64}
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
    local names name=vipward-$cluster number=1 granted='' term is_complete=yes is_own=''

    look_up iam list-role-policies --role-name "$1" --query PolicyNames
    read -rd '' -a names <<<"$reply" || true
    while among "$name" "${names[@]}"; do
        look_up iam get-role-policy --role-name "$1" --policy-name "$name" --query PolicyDocument --output json
        granted+=$reply number=$((number + 1)) name=vipward-$cluster+$number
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

# add_policy ROLE NAME
add_policy() {
    change "Add the policy $2 to the role $1." \
        iam put-role-policy --role-name "$1" --policy-name "$2" --policy-document "$policy"
}

note_role_members() {
    local profiles others=() listed_instance instance_type profile_arn instance_tag
    look_up iam list-instance-profiles-for-role --role-name "$1" --query 'InstanceProfiles[].Arn'
    read -rd '' -a profiles <<<"$reply" || true

    while next_instance; do
        ! among "$profile_arn" "${profiles[@]}" || among "$listed_instance" "${node_instances[@]}" ||
            others+=("$listed_instance")
    done <<<"$instances"
    ((${#others[@]} == 0)) || note "These instances also have the role $1, and could move the VIPs: ${others[*]}."
}

# --- Elastic IPs ---------------------------------------------------------------------------------------------------

read_elastic_ips() {
    look_up ec2 describe-addresses --query "Addresses[].[AllocationId, PublicIp, NetworkInterfaceId || 'None',
        PrivateIpAddress || 'None', Tags[?Key=='$own_address_tag'].Value | [0] || 'None']"
    elastic_ips=$reply
}

# select_elastic_ip KEY: by its allocation ID, by INTERFACE/PRIVATE_IP, or by the interface for which it was allocated.
select_elastic_ip() {
    local allocated_for
    while IFS=$'\t' read -r allocation elastic_ip bound_interface bound_ip allocated_for; do
        # An address that has since been given to a different machine is no longer the node's.
        among "$bound_interface" None "$allocated_for" || allocated_for=None
        ! among "$1" "$allocation" "$bound_interface/$bound_ip" "$allocated_for" || return 0
    done <<<"$elastic_ips"
    return 1
}

# find_elastic_ip ALLOCATION [EXPECTED_IP]
find_elastic_ip() {
    read_elastic_ips
    select_elastic_ip "$1" || fail "this account has no Elastic IP $1 in $region; check vipward.toml"
    echo "The VIP $1 is $elastic_ip."

    [[ -z $2 || $2 == "$elastic_ip" ]] ||
        obstacle "You have told \`vipward init\` that the VIP is $2, but $1 is $elastic_ip. Run \`sudo vipward init" \
            "--start\` again, with the right allocation ID."
    among "$bound_interface" None "${node_interfaces[@]}" ||
        note "$elastic_ip is in use by $bound_interface. The cluster takes it only after \`sudo vipward bootstrap\`."
}

# plan_binding ALLOCATION NAME PRIVATE_IP
plan_binding() {
    local own=None own_ip='' cost=''
    select_node "$2"
    ! select_elastic_ip "$interface" || own=$allocation own_ip=$elastic_ip

    if select_elastic_ip "$interface/$3" && ! among "$allocation" "$1" "$own"; then
        obstacle "$2's address $3 already has the Elastic IP $elastic_ip. Choose a different address."
    fi

    select_elastic_ip "$1"
    if [[ $bound_interface/$bound_ip == "$interface/$primary_ip" && $primary_ip != "$3" ]]; then
        [[ $own != None ]] || cost="AWS charges about USD 3.65 a month for it, and the default quota is 5 per region."
        add_step swap "Move $elastic_ip from $primary_ip to $3, and give $2 an Elastic IP of its own. $cost" swap "$@"
    elif [[ $own != None && $public_ip == None ]]; then
        change "Complete the swap: give $2 its own Elastic IP, $own_ip." ec2 associate-address --allocation-id "$own" \
            --network-interface-id "$interface" --private-ip-address "$primary_ip" --allow-reassociation
    elif [[ $own != None && $public_ip != "$own_ip" ]]; then
        note "$2 does not need the Elastic IP $own_ip ($own) that this script has allocated. You can release it."
    elif [[ $bound_interface == "$interface" && $bound_ip != "$3" ]]; then
        note "$elastic_ip is on $bound_ip instead of $3. The next switchover corrects that."
    fi
}

# swap ALLOCATION NAME PRIVATE_IP: the VIP moves to that address, and the node's own Elastic IP takes its place. No call
# relies on EC2 to displace an address, and `plan_binding` recognizes the state after each call.
swap() {
    local vip own own_ip association difference=''
    select_node "$2"
    is_on_primary_address "$1" || fail "$1 has moved meanwhile; run this script again"
    vip=$elastic_ip

    if select_elastic_ip "$interface"; then
        own=$allocation own_ip=$elastic_ip
    else
        call ec2 allocate-address --domain vpc --query '[AllocationId, PublicIp]' --tag-specifications \
            "ResourceType=elastic-ip,Tags=[{Key=$own_address_tag,Value=$interface},{Key=Name,Value=$cluster-$2}]"
        read -r own own_ip <<<"$reply"
        echo "done: Allocate $own_ip ($own) for $2."
    fi

    associate "$own" "$3"
    association=$reply
    compare_sites "$vip" "$own_ip"
    call ec2 disassociate-address --association-id "$association"
    [[ -z $difference ]] || fail "$difference"$'\n'"$vip was not moved. Fix the cause, and run this script again." \
        "It reuses $own_ip ($own), which stays allocated."
    echo "done: Test the site on $3."

    is_on_primary_address "$1" || fail "$1 has moved meanwhile; run this script again"
    associate "$1" "$3"
    echo "done: Move $vip to $3."
    associate "$own" "$primary_ip"
    echo "done: Give $2 its own Elastic IP, $own_ip."
}

is_on_primary_address() {
    read_elastic_ips
    select_elastic_ip "$1" && [[ $bound_interface/$bound_ip == "$interface/$primary_ip" ]]
}

# associate ALLOCATION PRIVATE_IP
associate() {
    call ec2 associate-address --allocation-id "$1" --network-interface-id "$interface" --private-ip-address "$2" \
        --allow-reassociation --query AssociationId
}

# compare_sites VIP OTHER_IP: sets `difference`, unless each port that works on the VIP responds alike on the other IP.
compare_sites() {
    local deadline port expected actual
    difference="$1 accepts no connection from this machine on port ${site_ports[*]}, so the site cannot be tested."
    difference+=" Run this script on a machine that the security group admits."

    for port in "${site_ports[@]}"; do
        expected=$(request "$1" "$port" "${site_host:-$1}")
        [[ $expected != 'no connection' ]] || continue

        # A new association takes some seconds to carry traffic.
        deadline=$((SECONDS + 30)) difference=''
        until actual=$(request "$2" "$port" "${site_host:-$1}") && [[ $actual == "$expected" ]]; do
            if ((SECONDS >= deadline)); then
                difference="port $port gives $expected on $1, but $actual on the secondary address. Check that vipward"
                difference+=" is running, and that the load balancer listens on all addresses."
                return
            fi
            sleep 1
        done
    done
}

# request IP PORT HOST: describes the response. Only the usual ports of HTTP get a request, and HTTPS requires curl.
request() {
    local first='' status=''
    exec 4< <(
        exec 2>/dev/null 3<>"/dev/tcp/$1/$2" || exit
        echo connected
        if among "$2" 80 8080; then
            printf 'GET / HTTP/1.0\r\nHost: %s\r\n\r\n' "$3" >&3
            read -r _ status _ <&3 && echo "$status"
        elif among "$2" 443 8443; then
            curl -qsk --noproxy '*' -m 5 -o /dev/null -w '%{http_code}\n' --connect-to "::$1:" "https://$3:$2/"
        fi
    )
    read -rt 5 first <&4 && read -rt 5 status <&4 || kill "$!" 2>/dev/null || true

    if [[ $status =~ ^[1-5][0-9][0-9]$ ]]; then
        echo "status $status"
    elif [[ $first ]]; then
        echo 'a connection'
    else
        echo 'no connection'
    fi
}

print_ssh_addresses() {
    local name items=()
    ((${#node_names[@]} > 0)) || return 0

    read_interfaces
    for name in "${node_names[@]}"; do
        select_node "$name"
        [[ $public_ip != None ]] || public_ip="$primary_ip (it has no public IP)"
        items+=("$name: $public_ip")
    done
    print_list 'Addresses for SSH:' "${items[@]}"
}

# --- Main ----------------------------------------------------------------------------------------------------------

usage() {
    echo "usage: bash $0 [--dry-run | --yes] [--vpc VPC_ID]"
    exit "$1"
}

mode=ask
while (($# > 0)); do
    case $1 in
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
[[ $region ]] || fail 'vipward.toml names no region; set AWS_REGION'
export AWS_REGION=$region AWS_DEFAULT_REGION=$region AWS_PAGER='' AWS_CLI_AUTO_PROMPT=off

plan
if ((${#obstacles[@]} > 0)); then
    print_list 'Nothing was changed, because:' "${obstacles[@]}" >&2
    exit 1
fi

print_section main 'Plan:'
print_section return-routes 'The return routes, after a separate question:'
print_section swap 'The swap, after a separate question:'
print_list 'Notes:' "${notes[@]}"
if [[ $mode == dry-run ]] && ((${#commands[@]} > 0)); then
    printf '\nThis was a dry run, so nothing was changed.\n'
    exit 0
fi

is_complete=yes
apply main 'Make these changes?' || fail 'you have declined, so nothing was changed'
apply return-routes 'Create the return routes?' \
    "The return routes send the real servers' outgoing traffic through the master, so it stops while there is none." ||
    is_complete=''
apply swap 'Make the swap now?' \
    'The script first tests the site on the secondary address. The swap then ends all connections through the Elastic' \
    "IP, including SSH sessions, and new ones can fail for some seconds. The node's outgoing traffic will come from" \
    'its new Elastic IP, so add that address to any allow-list that has the old one.' || is_complete=''

print_ssh_addresses
[[ $is_complete ]] || fail 'you have declined some changes; run this script again to make them'
printf '\nAWS is prepared for the cluster %s.\n' "$cluster"
