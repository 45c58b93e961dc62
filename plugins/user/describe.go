package user

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

const kindUser handler.Kind = "user"

// Describe reports what the resource manages: the user, each group membership, and the SSH keys.
// They are listed separately, so that Keel can prune a membership or the keys while the user stays.
func (Handler) Describe(params map[string]string) handler.Resource {
	name := params["name"]

	account := handler.Object{
		ID:     handler.Claim{Kind: kindUser, Name: name},
		Params: maps.Clone(params),
		Absent: params["ensure"] == "absent",
	}
	if name == "" {
		return handler.Manages(account)
	}

	delete(account.Params, "authorizedKeys")

	if params["append"] == "true" { // otherwise groups also excludes other groups, so it remains in the account
		delete(account.Params, "groups")
		delete(account.Params, "append")
	}

	objects := []handler.Object{account}

	for _, group := range slices.Compact(slices.Sorted(slices.Values(handler.List(params["groups"])))) {
		objects = append(objects, handler.Object{
			ID:     handler.Claim{Kind: handler.KindMembership, Name: "of " + name + " in " + group},
			Params: map[string]string{"name": name, "groups": group, "append": "true"},
		})
	}

	if keys, ok := params["authorizedKeys"]; ok {
		file := keysOf(cmp.Or(params["home"], "~"+name))
		own := map[string]string{"name": name, "authorizedKeys": keys}

		objects = append(objects, handler.Object{
			ID:     handler.Claim{Kind: handler.KindKeys, Name: "of " + name},
			Also:   []handler.Claim{handler.Path(file), handler.Path(file + "2")},
			Params: handler.Replace(own, map[string]string{"home": params["home"]}),

			Credentials: fingerprints(keys),
		})
	}

	return handler.Resource{Objects: objects, Groups: append(handler.List(params["groups"]), params["group"])}
}

// Exists implements handler.Finder. It reports whether a user, a membership or a user's SSH keys still exist.
func (Handler) Exists(ctx context.Context, req handler.Request, id handler.Claim) (bool, error) {
	name, group := namesIn(id)

	found, err := desired{name: name, absent: true}.observe(ctx, req)

	switch {
	case err != nil:
		return false, err
	case id.Kind == handler.KindMembership:
		return slices.Contains(found.member, group), nil
	case id.Kind == handler.KindKeys:
		return found.entry != nil && mayHaveKeys(req.Files, found.entry), nil
	default:
		return found.entry != nil, nil
	}
}

// namesIn returns the user of a claim, and the group if the claim is for a membership.
func namesIn(id handler.Claim) (user, group string) {
	user, group, _ = strings.Cut(strings.TrimPrefix(id.Name, "of "), " in ")
	return user, group
}

func mayHaveKeys(files *host.View, entry []string) bool {
	first := keysOf(entry[homeField])

	return slices.ContainsFunc([]string{first, first + "2"}, func(file string) bool {
		text, err := files.Read(file, maxKeys)
		_, keys := accounts.MergeKeys(string(text), nil)

		return len(keys) > 0 || (err != nil && !host.IsMissing(err))
	})
}

// Exists implements handler.Finder. It reports whether the group is in /etc/group.
func (Group) Exists(_ context.Context, req handler.Request, id handler.Claim) (bool, error) {
	entry, err := groupEntry(req, id.Name)
	return entry != nil, err
}
