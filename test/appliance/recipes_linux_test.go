package appliance

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/tlspu/keel/test/usedhost"
)

const applyRecipe = "keel apply --stability-window 100ms -f /root/recipe.yaml"

// installRecipe writes a sample to the host, together with its ConfigMap.
func (h host) installRecipe(name, key, value string) {
	h.t.Helper()

	sample, err := os.ReadFile("../../deploy/kubernetes/samples/recipes/" + name + ".yaml")
	h.must(err)

	const data = "%s---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: %s, namespace: keel-system}\ndata: {%s: %q}\n"

	h.must(os.WriteFile(h.Root()+"/root/recipe.yaml", fmt.Appendf(nil, data, sample, name, key, value), 0o600))
}

func TestRecipe_sshHardeningLocksNobodyOut(t *testing.T) {
	t.Parallel()

	h := boot(t, usedhost.Admin, usedhost.SSHAllowUsers, usedhost.SSHNoPAM)
	h.installRecipe("ssh-hardening", "authorizedKeys", h.observer.Key())

	expectRoot := func(user string) {
		h.eventually(func() error {
			out, err := h.observer.Run(t.Context(), user, "sudo -n id -un")
			if err == nil && !strings.HasSuffix(out, "root\n") {
				return fmt.Errorf("%s got %q", user, out)
			}

			return err
		})
	}

	const site = "/etc/ssh/sshd_config.d/zz-site.conf"

	for _, setting := range []string{"DenyUsers o*", "AuthenticationMethods publickey,publickey"} {
		h.expect("echo '"+setting+"' >"+site+"; "+applyRecipe, 16, "a key may not be enough for ops")
		h.expect("! grep hardening /etc/ssh/sshd_config; rm "+site, 0)
		expectRoot("admin")
	}

	h.expect(applyRecipe, 0)
	expectRoot("ops")
	h.expect(applyRecipe, 0, "unchanged")
}

func TestRecipe_privateCAStaysInTheBundle(t *testing.T) {
	t.Parallel()

	h := boot(t)
	h.installRecipe("private-ca", "certificate",
		h.expect("openssl req -x509 -newkey ed25519 -nodes -subj /CN=site -keyout /dev/null 2>/dev/null", 0))

	const bundle = "/etc/ssl/certs/ca-certificates.crt"

	h.expect("cp "+bundle+" /root/bundle; "+applyRecipe+" --no-restart", 0)
	h.expect("cp /root/bundle "+bundle+"; keel diff -f /root/recipe.yaml", 14, "update-debian")
	h.expect(applyRecipe+" --no-restart; ! cmp /root/bundle "+bundle, 0)
}
