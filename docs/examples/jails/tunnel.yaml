apiVersion: keel/v1
kind: Jail
metadata:
  name: tunnel
spec:
  image: base/busybox
  command: [sh, -c, "tunctl -t tap0 && exec sleep 1d"]
  restartPolicy: Always
  devices:
    - hostPath: /dev/net/tun
  securityContext:
    capabilities:
      drop: [ALL]
      add: [NET_ADMIN]
    sysctls:
      - name: net.ipv4.ip_forward
        value: "1"
    allowPrivilegeEscalation: false
    readOnlyRootFilesystem: true
  tmpfs:
    - mountPath: /tmp
      size: 16M
