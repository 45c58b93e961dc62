package file

import (
	"fmt"
	"strconv"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/host"
)

// An account is a user or group given by a parameter, by name or ID. The zero value
// means none.
type account struct {
	key   string // parameter name
	text  string // parameter value
	shown string // value for messages
	from  accounts.Source
}

func (a account) named() bool { return a.text != "" }

// id returns the account's ID on the machine, or nil if no account is given. A numeric
// ID needs no account.
func (a account) id(files *host.View) (*int, error) {
	if !a.named() {
		return nil, nil
	}

	id, err := a.from.ID(files, a.text)
	if err != nil {
		return nil, fmt.Errorf("%s: %s %w", a.key, a.shown, err)
	}

	return &id, nil
}

// observed returns the field for a file owned by id: the account as the parameter spells
// it if it is the same, else the name or ID of the other.
func (a account) observed(files *host.View, id int) any {
	want, err := a.id(files)
	switch {
	case err != nil:
		return drift.UnknownFrom(err)
	case *want == id:
		return a.text
	}

	list, err := a.from.Load(files)
	if err != nil {
		return strconv.Itoa(id) // the parameter is numeric too
	}

	return list.Name(id)
}
