package conf

import "strings"

// ParseSSHD parses a sshd_config(5), as far as it says where sshd reads keys: the
// directives authorizedkeysfile, also those for some users, and IncludeIfExists for each
// pattern of an Include. It never fails.
func ParseSSHD(text string) ([]Directive, error) {
	var found []Directive
	for number, line := range trimmedLines(text) {
		line, _, _ = strings.Cut(line, "#")
		end := strings.IndexAny(line, Whitespace+"=")
		if end < 0 {
			continue
		}
		args := Words(strings.ReplaceAll(strings.TrimLeft(line[end:], Whitespace+"="), `"`, ""))
		switch name := strings.ToLower(strings.Trim(line[:end], `"`)); name {
		case "authorizedkeysfile":
			found = append(found, Directive{Line: number, Name: name, Args: args})
		case Include:
			for _, pattern := range args {
				found = append(found, Directive{Line: number, Name: IncludeIfExists, Args: []string{pattern}})
			}
		}
	}
	return found, nil
}
