package drift

import "context"

// Texts holds the observed and the declared content of a file, for showing a diff. If Withheld is set, it is the
// reason why neither is shown.
type Texts struct {
	Name     string
	Observed []byte
	Declared []byte
	Withheld string
	// Parts replaces the other fields in a target with several resources. Its keys are the
	// first segments of their fields' paths.
	Parts map[string]Texts
}

// A Texter is a Target whose first field stands for text, such as a file's content, that can be shown as a diff. Only
// the command line calls Texts, after it found that this field drifted. The target must withhold text that may be
// secret.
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
