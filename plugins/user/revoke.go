package user

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/tlspu/keel/core/accounts"
	"github.com/tlspu/keel/core/drift"
	"github.com/tlspu/keel/core/handler"
	"github.com/tlspu/keel/core/host"
)

// fingerprints returns the fingerprint of each key in the text of an authorized_keys file.
func fingerprints(text string) (all []string) {
	for line := range strings.Lines(text) {
		if key, ok := accounts.ParseKey(line); ok && !accounts.IsComment(line) {
			all = append(all, key.String())
		}
	}

	return all
}

// PreviewRevoke implements handler.Revoker. It returns an effect for each of the user's key files that has one of the
// given keys, with whatever options.
func (Handler) PreviewRevoke(ctx context.Context, req handler.Request, id handler.Claim, keys []string) ([]drift.Effect, error) {
	name, _ := namesIn(id)

	found, err := desired{name: name, absent: true}.observe(ctx, req)
	if err != nil || found.entry == nil {
		return nil, err
	}

	var effects []drift.Effect

	first := keysOf(found.entry[homeField])

	for _, file := range []string{first, first + "2"} {
		info, text, err := req.Files.Inspecting().Load(file, true, maxKeys)
		if host.IsMissing(err) || (err == nil && !info.Mode().IsRegular()) { // sshd reads only regular files
			continue
		}

		// The user must not be able to block the revocation, as with a loop of symlinks. If Keel cannot remove the path
		// either, RemainingAccess warns.
		if err != nil {
			if link, err := req.Files.Lstat(file); err == nil && link.Mode().Type() == fs.ModeSymlink {
				effects = append(effects, drift.Effect{Path: file, Absent: true})
			}

			continue
		}

		kept := []byte{}

		for line := range bytes.Lines(text) {
			if found := fingerprints(string(line)); found == nil || !slices.Contains(keys, found[0]) {
				kept = append(kept, line...)
			}
		}

		isOversized := text == nil // the user must not be able to keep a key by padding the file
		if isOversized || len(kept) < len(text) {
			effects = append(effects, drift.Effect{Path: file, Follow: true, Base: text, Content: kept})
		}
	}

	return effects, nil
}

// Revoke implements handler.Revoker. It removes the given keys from the user's key files, and keeps all other lines.
func (h Handler) Revoke(ctx context.Context, c handler.Call, id handler.Claim, keys []string) error {
	effects, err := h.PreviewRevoke(ctx, c.Request, id, keys)
	if err != nil {
		return err
	}

	for _, e := range effects {
		if e.Absent {
			_, err = c.Tree.Remove(e.Path)
		} else {
			_, err = c.Tree.Put(ctx, e.Path, bytes.NewReader(e.Content), host.Attr{Last: host.Follow, Base: e.Base})
		}

		if err != nil {
			return err
		}
	}

	return nil
}

// RemainingAccess implements handler.Revoker. It names the password, the SSH keys and the sudo rule that a user still
// has. If a file is unreadable, the user may have them.
func (Handler) RemainingAccess(ctx context.Context, req handler.Request, id handler.Claim) string {
	name, _ := namesIn(id)

	found, err := desired{name: name, absent: true}.observe(ctx, req)
	if err != nil {
		return fmt.Sprintf("cannot tell whether %s still has access: %v", name, err)
	}
	if found.entry == nil || name == "root" { // root is no person, and cannot be removed
		return ""
	}

	var ways []string

	if passwords, err := accounts.LoadPasswords(req.Files); err != nil || passwords[name].Usable {
		ways = append(ways, "a password")
	}

	if mayHaveKeys(req.Files, found.entry) {
		ways = append(ways, "SSH keys")
	}

	if sudoers, err := accounts.LoadSudoers(req.Files); err != nil || sudoers.MayAllow(name, append(found.member, name)) {
		ways = append(ways, "a sudo rule")
	}

	if ways == nil {
		return ""
	}

	return fmt.Sprintf("%s still has %s: to end all access, declare the user with ensure: absent", name, strings.Join(ways, " and "))
}
