"""The iSCSI targets that the storage host can run. Both give the disk the name that the manual has."""

from .host import Host

TARGET_NAME = "iqn.2001-04.org.example:disk"

TGT_CONFIGURATION = f"""<target {TARGET_NAME}>
    backing-store /dev/mapper/data
</target>
"""

START_LIO = f"""#!/bin/sh
set -eu
# LIO stores persistent reservations there.
mkdir -p /etc/target/pr
modprobe --all target_core_iblock iscsi_target_mod
mountpoint --quiet /sys/kernel/config || mount -t configfs configfs /sys/kernel/config
disk=/sys/kernel/config/target/core/iblock_0/data
mkdir -p $disk
echo udev_path=/dev/mapper/data >$disk/control
echo 0 >$disk/wwn/company_id
echo 0000000000e00000000010001 >$disk/wwn/vpd_unit_serial
echo 1 >$disk/enable
portal_group=/sys/kernel/config/target/iscsi/{TARGET_NAME}/tpgt_1
mkdir -p $portal_group/lun/lun_0 $portal_group/np/0.0.0.0:3260
cd $portal_group
ln -s $disk lun/lun_0/data
echo 0 | tee attrib/authentication attrib/demo_mode_write_protect
echo 1 | tee attrib/generate_node_acls attrib/cache_dynamic_acls
echo 1 >enable
"""

LIO_UNIT = """[Unit]
After=prepare-host.service network.target

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/usr/local/sbin/start-lio

[Install]
WantedBy=multi-user.target
"""


def install_tgt(storage: Host) -> None:
    storage.write_file("/etc/tgt/conf.d/disk.conf", TGT_CONFIGURATION.encode())
    storage.run("systemctl enable --now tgt")


def install_lio(storage: Host) -> None:
    storage.write_file("/usr/local/sbin/start-lio", START_LIO.encode(), "755")
    storage.write_file("/etc/systemd/system/lio.service", LIO_UNIT.encode())
    storage.run("systemctl enable --now lio")
