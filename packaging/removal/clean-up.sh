# These lines run after the files of opensvc-hb are gone. So the build copies them into the scripts of the deb and the rpm.

# hbmgr import has switched OpenHA off. Nobody but a person knows whether its services run on the other node now.
rm -f /etc/systemd/system/opensvc-openha.service.d/opensvc-hb.conf
rmdir /etc/systemd/system/opensvc-openha.service.d 2>/dev/null || true
rm -f /etc/tmpfiles.d/opensvc-hb-mounts-*.conf
units=
for drop_in in /etc/systemd/system/*.d/zz-opensvc-hb.conf; do
    [ -e "$drop_in" ] || continue
    folder=$(dirname "$drop_in")
    case $folder in
        *mount.d | */systemd-fsck@*) ;; # these have only kept systemd from a service's disk
        */opensvc-handover.service.d) ;;
        *) units="$units $(basename "$folder" .d)" ;;
    esac
    rm -f "$drop_in"
    rmdir "$folder" 2>/dev/null || true
done
if [ -n "$units" ]; then
    echo "opensvc-hb: the next boot may start units of former services, even if another node runs them:$units."
    echo "opensvc-hb: They would lack their services' disks and addresses, and may start on empty directories."
    echo "opensvc-hb: To prevent that, use systemctl disable; from a Quadlet file, remove [Install]"
fi
for resource in /etc/drbd.d/*.res; do
    ! grep -qs 'hbmgr replica fence-peer' "$resource" ||
        echo "opensvc-hb: DRBD will not write without the other node. Remove fencing and our handlers from $resource, then: drbdadm adjust all"
done
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true
if semodule --list-modules 2>/dev/null | grep -qx opensvc_hb; then
    semodule --remove opensvc_hb || echo "opensvc-hb: its SELinux module is left: semodule --remove opensvc_hb" >&2
fi
for programs in /usr/lib/openha/bin /usr/local/cluster/bin; do
    [ ! -e $programs/nmond ] || [ -x $programs/nmond ] || echo "opensvc-hb: OpenHA stays off: chmod a+x $programs/*"
done
