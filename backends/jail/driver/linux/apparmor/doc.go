// Package apparmor gives jails Docker's default AppArmor profile. The Linux driver calls [EnsureProfile] before it
// starts a process. Without an explicit profile, a program in an image would be confined by the host's profile for the
// host's own program at the same path.
package apparmor
