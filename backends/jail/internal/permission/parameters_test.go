package permission

import (
	"fmt"
	"strings"
	"testing"

	apijail "github.com/tlspu/keel/api/jail"
)

func TestCheckSandbox_parameters(t *testing.T) {
	for parameter, needsPermission := range map[string]bool{
		"allow.mlock=true":  true,
		"devfs_ruleset=5":   true,
		"allow.mlock=false": false,
		"devfs_ruleset=4":   false,
		"sysvshm=new":       false,
	} {
		name, value, _ := strings.Cut(parameter, "=")
		jail := &apijail.Jail{Spec: apijail.Spec{Parameters: map[string]string{name: value}}}

		err := Policy{Parameters: []string{"devfs_ruleset=6"}}.CheckSandbox(jail)
		if strings.Contains(fmt.Sprint(err), parameter+" is not allowed: add it to the agent's --allow-parameter") != needsPermission {
			t.Errorf("%s: got %v", parameter, err)
		}

		allowing := Policy{Parameters: []string{parameter}}
		if needsPermission && (allowing.Validate() != nil || allowing.CheckSandbox(jail) != nil) {
			t.Errorf("%s: the advice leads to %v and %v", parameter, allowing.Validate(), allowing.CheckSandbox(jail))
		}
	}
}

func TestValidate_refusesAParameterThatWouldAllowNothing(t *testing.T) {
	for _, entry := range []string{"allow.mlock", "devfs_ruleset", "devfs_ruleset=0", "sysvshm=5"} {
		if (Policy{Parameters: []string{entry}}).Validate() == nil {
			t.Errorf("%s is accepted", entry)
		}
	}
}
