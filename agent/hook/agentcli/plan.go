package agentcli

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/rogpeppe/go-internal/diff"

	"github.com/bizra/bizra/internal/durable"
)

const backupSuffix = ".before-bizra"

// Plan is a planned change of a CLI's settings.
type Plan struct {
	CLI     *CLI
	Changes []Change
	Trust   bool // Codex will be told that the user trusts the hook
	hook    Hook
}

// Change is the planned change of one file. "" means that the file does not exist.
type Change struct {
	Path          string
	Before, After string
	shared        bool // the file has other settings too, so a backup is kept
	dropBackup    bool
}

func (c *Change) isEmpty() bool { return c.Before == c.After }

// IsEmpty reports whether there is nothing to do.
func (p *Plan) IsEmpty() bool {
	return !p.Trust && !slices.ContainsFunc(p.Changes, func(c Change) bool { return !c.isEmpty() })
}

// Files returns the paths of the settings files, including those that stay unchanged.
func (p *Plan) Files() []string {
	files := make([]string, len(p.Changes))
	for i, c := range p.Changes {
		files[i] = c.Path
	}
	return files
}

// Diff shows the removed and added lines of the plan.
func (p *Plan) Diff() string {
	var b strings.Builder
	name := func(path, text string) string {
		if text == "" {
			return "/dev/null"
		}
		return path
	}

	for _, c := range p.Changes {
		text := diff.Diff(name(c.Path, c.Before), []byte(c.Before), name(c.Path, c.After), []byte(c.After))
		_, text, _ = bytes.Cut(text, []byte("\n")) // without the line that only repeats the names
		b.Write(text)
	}

	if p.Trust {
		fmt.Fprintf(&b, "%s will run this hook without asking you to review it, "+
			"as if you had trusted it with /hooks.\n", p.CLI.Title)
	}
	return b.String()
}

// Apply makes the planned change. It returns an error if a file has changed since the plan was made.
func (p *Plan) Apply(ctx context.Context) error {
	for _, c := range p.Changes {
		if err := c.apply(cmp.Or(p.hook.Project, p.CLI.settingsDir(p.hook.Env))); err != nil {
			return fmt.Errorf("failed to update %s settings: %w", p.CLI.Title, err)
		}
	}
	if p.Trust {
		return p.markTrusted(ctx)
	}
	return nil
}

// apply writes or deletes the file. It also deletes the directories below root that become empty.
func (c *Change) apply(root string) error {
	if c.isEmpty() {
		return nil
	}

	text, err := readSettingsFile(c.Path)
	if err != nil {
		return err
	}
	if text != c.Before {
		return fmt.Errorf("%s was modified concurrently: run the command again", c.Path)
	}

	backup := c.Path + backupSuffix
	if c.After == "" {
		err = removeFile(c.Path, root)
	} else {
		err = c.replaceFile(backup)
	}

	if err == nil && c.dropBackup {
		_ = os.Remove(backup) // there may be none
	}
	return err
}

// replaceFile writes the file with the permissions that it had, and a backup if it has settings of the user.
func (c *Change) replaceFile(backup string) error {
	if err := os.MkdirAll(filepath.Dir(c.Path), 0o755); err != nil { //nolint:gosec // the CLI would create it with the same mode
		return err
	}

	mode := fs.FileMode(0o600) // settings may have keys in them
	if info, err := os.Stat(c.Path); err == nil {
		mode = info.Mode().Perm()
	}
	if c.shared && c.Before != "" && !strings.Contains(c.Before, programMark) {
		if err := durable.Swap(backup, []byte(c.Before), mode, true); err != nil {
			return err
		}
	}

	// Some people link to settings in a repository. The target is "" if there is no file yet.
	target, _ := filepath.EvalSymlinks(c.Path)
	return durable.Swap(cmp.Or(target, c.Path), []byte(c.After), mode, true)
}

// readSettingsFile returns the text of a file, or "" if there is none.
func readSettingsFile(path string) (string, error) {
	text, err := os.ReadFile(path) //nolint:gosec // the settings of the user's CLI
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return string(text), err
}

// removeFile removes a file, and directories below root that become empty.
func removeFile(path, root string) error {
	if err := os.Remove(path); err != nil {
		return err
	}
	for dir := filepath.Dir(path); strings.HasPrefix(dir, root+string(filepath.Separator)); dir = filepath.Dir(dir) {
		if os.Remove(dir) != nil {
			break // the directory is not empty
		}
	}
	return nil //nolint:nilerr // see above
}
