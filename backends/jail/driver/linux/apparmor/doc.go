// Package apparmor gives jails Docker's default AppArmor profile. Without a profile, a program of an image would get
// the one that the host has for its own program at that path.
package apparmor
