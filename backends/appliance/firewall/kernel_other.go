//go:build !linux

package firewall

import "errors"

// Loaded fails: nftables exists only on Linux.
func Loaded() (Ruleset, error) { return nil, errors.New("nftables requires Linux") }
