# Packages the same files as the deb. package/build defines `number` and `revision`, and sets $STAGE to their directory.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
# package/build chooses the compression.
%global _binary_payload %{payload}

Name: vipward
Version: %{number}
Release: %{revision}
Summary: Hot standby for load balancers on clouds without multicast
License: Apache-2.0
Requires: systemd
Recommends: ethtool, nftables
Suggests: iproute
Suggests: nftables
Requires(post): systemd
Requires(preun): systemd
Requires(postun): systemd

%description
Keeps a load balancer's virtual IP on a healthy machine, using unicast
heartbeats, quorum-based elections and verified calls to the EC2 API.

The service does not start until it is configured: run "vipward init".
The manual is in /usr/share/doc/vipward/docs.

%install
cd %{buildroot}
install -d etc/vipward usr/share/doc
install -D -t usr/bin "$STAGE/vipward"
install -D -m 644 -t usr/lib/systemd/system "$STAGE"/*.service "$STAGE"/*.timer
install -D -m 644 "$STAGE/vipward.sysusers" usr/lib/sysusers.d/vipward.conf
install -D -m 644 -t usr/share/bash-completion/completions "$STAGE/completions/vipward"
install -D -m 644 -t usr/share/fish/vendor_completions.d "$STAGE/completions/vipward.fish"
install -D -m 644 -t usr/share/zsh/site-functions "$STAGE/completions/_vipward"
install -D -m 644 -t usr/share/licenses/vipward "$STAGE/LICENSE"
install -D -m 644 -t usr/share/man/man1 "$STAGE"/man/*.1
install -D -m 644 -t usr/share/man/man5 "$STAGE"/man/*.5
gzip -9 --no-name --recursive usr/share/man
cp -r "$STAGE/manual" usr/share/doc/vipward
chmod -R u=rwX,go=rX .
find . -exec touch --no-dereference --date "@$SOURCE_DATE_EPOCH" {} +

# Installation does not enable the service. An upgrade restarts a running daemon after the new files are installed.
%post
systemd-sysusers vipward.conf
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    [ "$1" -eq 1 ] || systemctl try-restart vipward.service || :
fi

%preun
if [ "$1" -eq 0 ]; then
    [ ! -d /run/systemd/system ] || systemctl stop vipward.service
    systemctl --no-reload disable vipward.service || :
    # A chroot must not change its host's kernel.
    [ ! -d /run/systemd/system ] || /usr/bin/vipward cleanup ||
        echo "vipward: addresses or nftables tables may remain in the kernel until the next reboot" >&2
fi

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload

%files
%defattr(-, root, root)
%dir /etc/vipward
/usr/bin/vipward
/usr/lib/systemd/system/vipward.service
/usr/lib/systemd/system/vipward-drill@.*
/usr/lib/sysusers.d/vipward.conf
/usr/share/bash-completion/completions/vipward
/usr/share/fish/vendor_completions.d/vipward.fish
/usr/share/zsh/site-functions/_vipward
/usr/share/man/man1/vipward*.1.gz
/usr/share/man/man5/vipward.toml.5.gz
%doc /usr/share/doc/vipward
%license /usr/share/licenses/vipward
