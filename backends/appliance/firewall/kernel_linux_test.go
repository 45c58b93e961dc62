package firewall

import (
	"testing"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

func TestDescribeChain_takesNoOtherForKeels(t *testing.T) {
	for name, change := range map[string]func(*nftables.Chain){
		"":         func(*nftables.Chain) {},
		"policy":   func(c *nftables.Chain) { c.Policy = new(nftables.ChainPolicyAccept) },
		"hook":     func(c *nftables.Chain) { c.Hooknum = nftables.ChainHookForward },
		"no hook":  func(c *nftables.Chain) { c.Hooknum = nil },
		"priority": func(c *nftables.Chain) { c.Priority = nftables.ChainPriorityRaw },
		"type":     func(c *nftables.Chain) { c.Type = nftables.ChainTypeNAT },
		"name":     func(c *nftables.Chain) { c.Name = "other" },
	} {
		chain := &nftables.Chain{
			Name:     "input",
			Type:     nftables.ChainTypeFilter,
			Hooknum:  nftables.ChainHookInput,
			Priority: nftables.ChainPriorityFilter,
			Policy:   new(nftables.ChainPolicyDrop),
		}
		change(chain)

		if got := describeChain(chain); (got == inputChain) != (name == "") {
			t.Errorf("with the change %q: got %s", name, got)
		}
	}
}

func TestDescribeRule_takesNoOtherForKeels(t *testing.T) {
	const own = `iifname "wg0" tcp dport 22 accept`

	for name, change := range map[string]func([]expr.Any){
		"":                func([]expr.Any) {},
		"a wildcard":      func(e []expr.Any) { e[1] = &expr.Cmp{Data: []byte("wg0")} },
		"other ports":     func(e []expr.Any) { e[5] = &expr.Cmp{Op: expr.CmpOpNeq, Data: []byte{0, 22}} },
		"a range":         func(e []expr.Any) { e[5] = &expr.Cmp{Op: expr.CmpOpGte, Data: []byte{0, 22}} },
		"an inverted set": func(e []expr.Any) { e[5] = &expr.Lookup{Invert: true} },
		"the verdict":     func(e []expr.Any) { e[6] = &expr.Verdict{Kind: expr.VerdictDrop} },
	} {
		rule := &nftables.Rule{Exprs: []expr.Any{
			&expr.Meta{Key: expr.MetaKeyIIFNAME},
			&expr.Cmp{Data: []byte("wg0\x00")},
			&expr.Meta{Key: expr.MetaKeyL4PROTO},
			&expr.Cmp{Data: []byte{6}},
			&expr.Payload{Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
			&expr.Cmp{Data: []byte{0, 22}},
			&expr.Verdict{Kind: expr.VerdictAccept},
		}}
		change(rule.Exprs)

		if got, err := describeRule(nil, rule); (got == own) != (name == "") || err != nil {
			t.Errorf("with the change %q: got %s, %v", name, got, err)
		}
	}
}
