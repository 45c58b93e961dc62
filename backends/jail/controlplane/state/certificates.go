package state

import (
	"slices"

	apijail "github.com/tlspu/keel/api/jail"
)

// maxCertificate is the size in bytes of a key and a chain, with ample room for 100 long names.
const maxCertificate = 64 << 10

// noteCertificates stores those that a node has ordered. It is only believed for the Ingresses that it orders for.
func (s *State) noteCertificates(node *Node) {
	for _, name := range SortedKeys(node.Ingresses) {
		ingress := node.Ingresses[name]
		offered := node.Report.Ingress.States[name].Certificate

		if !node.Alive() || ingress.Node != node.Name || !isCertificateOf(&ingress.Document.Spec, offered) {
			continue
		}

		sealed, err := s.Secrets.key.Seal(offered)
		if err != nil || sealed.Digest == ingress.Certificate.Digest {
			continue // without a key, an Ingress has only one node
		}

		ingress.Certificate = sealed
		s.journal.Put(IngressPrefix+name, ingress.IngressRecord)

		for _, server := range s.NodesOf(ingress) {
			server.Changed = s.journal.Revision()
		}
	}
}

func isCertificateOf(spec *apijail.IngressSpec, pair []byte) bool {
	if len(pair) == 0 || len(pair) > maxCertificate {
		return false
	}

	leaf, err := apijail.TLS{Certificate: string(pair), Key: string(pair)}.Leaf()

	return err == nil && !slices.ContainsFunc(spec.Hosts(), func(host string) bool { return !apijail.Covers(leaf, host) })
}

// Certificate returns the key and the chain that were ordered for an Ingress, or nil. If they cannot be decrypted,
// the nodes keep their copies, and offer one again.
func (s Secrets) Certificate(ingress *Ingress) (pair []byte) {
	if ingress.Document.Spec.TLS.Email != "" {
		_ = s.key.Open(ingress.Certificate, &pair)
	}

	return pair
}
