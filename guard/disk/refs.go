package disk

import "strings"

// WorkingTree returns the root of the working tree that contains a directory, or "".
func (d *Disk) WorkingTree(dir string) string {
	if r := d.findRepository(dir); r != nil {
		return r.root
	}
	return ""
}

// Branch returns the branch that is checked out in a directory, or "".
func (d *Disk) Branch(dir string) string {
	r := d.findRepository(dir)
	if r == nil {
		return ""
	}

	head, _ := d.Read(r.git + "/HEAD")
	_, branch, _ := strings.Cut(strings.TrimSpace(head), "refs/heads/")
	return branch
}

// Branches returns the local branches of a directory's repository.
func (d *Disk) Branches(dir string) (branches []string) {
	r := d.findRepository(dir)
	if r == nil {
		return nil
	}

	loose, _ := d.Glob(r.common + "/refs/heads/**")
	packed, _ := d.Read(r.common + "/packed-refs")
	for _, ref := range append(loose, strings.Fields(packed)...) {
		if _, branch, found := strings.Cut(ref, "refs/heads/"); found {
			branches = append(branches, branch)
		}
	}
	return branches
}

// GitConfig returns the settings of a directory's repository by their names in lower case, such as "remote.origin.url".
// It does not follow includes.
func (d *Disk) GitConfig(dir string) map[string][]string {
	settings := map[string][]string{}
	r := d.findRepository(dir)
	if r == nil {
		return settings
	}

	text, _ := d.Read(r.common + "/config")
	section := ""
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(strings.ReplaceAll(line, `"`, ""))
		if strings.HasPrefix(line, "[") {
			section = strings.Join(strings.Fields(strings.Trim(line, "[]")), ".")
		} else if key, value, found := strings.Cut(line, "="); found {
			name := strings.ToLower(section + "." + strings.TrimSpace(key))
			settings[name] = append(settings[name], strings.TrimSpace(value))
		}
	}
	return settings
}
