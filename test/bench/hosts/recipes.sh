# shellcheck shell=sh
# Applies the playbook, and checks that Keel finds the recipes in place: both declare the same.
cd /srv || exit
systemctl start ssh
ssh-keygen -q -N '' -t ed25519 -f ops
openssl req -x509 -newkey ed25519 -nodes -subj /CN=ca -keyout ca.key -out ca.crt

# config_map NAME KEY reads the value from standard input.
config_map() {
	printf '{apiVersion: v1, kind: ConfigMap, metadata: {namespace: keel-system, name: %s}, data: {%s: "%s"}}' \
		"$1" "$2" "$(sed -z 's/\n/\\n/g')" >"recipes/$1-settings.yaml"
}
config_map private-ca certificate <ca.crt
config_map ssh-hardening authorizedKeys <ops.pub
printf https://mirror.example.com | config_map registry-mirror url

LC_ALL=C.UTF-8 ansible-playbook recipes.yml >&2
keel diff -f recipes >&2
LC_ALL=C.UTF-8 ansible-playbook recipes.yml | grep changed=0
