# Installs the iSCSI and NFS clients that CSI drivers such as Longhorn need on the host.
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: storage-clients
spec:
  prune: true
  resources:
    - name: packages-debian
      type: package
      when: '{{ eq .OS.ID "debian" "ubuntu" }}'
      params: {names: open-iscsi nfs-common}
    - name: packages-rhel
      type: package
      when: '{{ not (eq .OS.ID "debian" "ubuntu") }}'
      params: {names: iscsi-initiator-utils nfs-utils}
    - {name: iscsi-module, type: kmod, params: {module: iscsi_tcp}}
    - {name: nfs-module, type: kmod, params: {module: nfs}}
    - name: initiator-name
      type: command
      params:
        unless: grep -qs ^InitiatorName= /etc/iscsi/initiatorname.iscsi || exit 1
        command: |
          name=$(iscsi-iname)
          echo "InitiatorName=$name" >/etc/iscsi/initiatorname.iscsi
    - name: iscsid
      type: service
      params: {unit: iscsid.service, enabled: "true", active: "true"}
  rollout: {}
