package drift

import "context"

// Texts holds the observed and the declared content of a file, for showing a diff. If Withheld is set, it is the
// reason why neither is shown.
type Texts struct {
	Name     string
	Observed []byte
	Declared []byte
	Withheld string
	// Parts is used instead of the other fields by a target with several resources. It has the texts of each resource,
	// keyed by the first segment of the paths of that resource's fields.
	Parts map[string]Texts
}

// A Texter is a Target that can supply its current and declared text, such as a file's content, for
// a diff. The command line calls Texts when the target's first field has drifted. Texts must not
// return text that may be secret.
type Texter interface {
	Texts(ctx context.Context) Texts
}

// TextsOf returns the texts of t, or the zero value if t is not a Texter.
func TextsOf(ctx context.Context, t Target) (texts Texts) {
	texter, ok := t.(Texter)
	if !ok {
		return Texts{}
	}

	err := recoverPanic(func() error {
		texts = texter.Texts(ctx)
		return nil
	})
	if err != nil {
		return Texts{Withheld: err.Error()}
	}

	return texts
}
