# The template of a node's configuration for kubeadm. Its data is a joiner.
apiVersion: kubeadm.k8s.io/v1beta4
nodeRegistration:
  ignorePreflightErrors: [all] # nodes share a kernel
  imagePullPolicy: Never # the kubelet pulls them
  kubeletExtraArgs:
    - {name: node-ip, value: "{{ .IP }}"}
{{- range .Taints }}
    - {name: register-with-taints, value: "{{ . }}"}
{{- end }}
{{- if not .IsFirst }}
kind: JoinConfiguration
discovery:
  bootstrapToken: {apiServerEndpoint: "10.77.0.1:6443", token: abcdef.0123456789abcdef, unsafeSkipCAVerification: true}
{{- if .IsControlPlane }}
controlPlane: {}
{{- end }}
{{- else }}
kind: InitConfiguration
bootstrapTokens: [{token: abcdef.0123456789abcdef}]
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: "{{ .Version }}"
imageRepository: registry.test
controlPlaneEndpoint: "10.77.0.1:6443"
encryptionAlgorithm: ECDSA-P256
networking: {serviceSubnet: 10.0.0.0/24}
apiServer: {certSANs: [127.0.0.1]}
dns: {imageTag: v1.8.4}
etcd:
  local:
    imageTag: 3.5.16-0
    extraArgs: [{name: unsafe-no-fsync, value: "true"}] # other tests keep the disk busy
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
failCgroupV1: false
failSwapOn: false
imageGCHighThresholdPercent: 100
evictionHard: {nodefs.available: "0%", imagefs.available: "0%"}
---
# These limits belong to the kernel.
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
oomScoreAdj: 0
conntrack: {maxPerCore: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s}
{{- end }}
