# Packages the same files as the deb. package/build defines `number` and `revision`, and sets $TREE to the deb's contents.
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

%install
cp -r "$TREE/etc" "$TREE/usr" %{buildroot}
cd %{buildroot}
# Debian 12 installs the units in /lib; later releases already use /usr/lib.
[ ! -d "$TREE/lib" ] || cp -r "$TREE/lib" usr
mkdir -p usr/share/licenses/vipward usr/share/zsh/site-functions
mv usr/share/zsh/vendor-completions/* usr/share/zsh/site-functions
rmdir usr/share/zsh/vendor-completions
mv usr/share/doc/vipward/copyright usr/share/licenses/vipward/LICENSE
rm -r etc/needrestart
rm usr/share/doc/vipward/changelog.Debian.gz
gunzip -r usr/share/doc/vipward
find . -exec touch --date "@$SOURCE_DATE_EPOCH" {} +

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
    [ ! -d /run/systemd/system ] || /usr/bin/vipward cleanup --yes ||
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
