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

// id looks up the account's ID on the machine. It returns nil if the parameter is not set. A numeric ID is accepted
// even if no account has that ID.
//
// Names come only from the machine's own files, so an account that exists only in LDAP needs its number.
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

// observed returns the name to report for a file's actual owner or group, given its id. If id is
// the declared account, the result is spelled as in the declaration, so that "0" and "root" do not
// show as drift.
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
		return strconv.Itoa(id) // without a readable list, the parameter must have been numeric too
	}

	return list.Name(id)
}
