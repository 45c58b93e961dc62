# shellcheck shell=sh
# The programs that the recipes ask in each pass. No tool can check the recipes in less time.
as_ops() { sshd -T -C user=ops,host=localhost,addr=127.0.0.1; }

openssl verify -partial_chain -trusted /etc/ssl/certs/ca-certificates.crt /usr/local/share/ca-certificates/private-ca.crt
cat /etc/containerd/config.toml
containerd config dump
as_ops
test "$(sshd -T)" = "$(as_ops)"
getent shadow ops
as_ops
