package client

import (
	"os"
	"path/filepath"

	"github.com/bizra/bizra/protocol/attachment"
)

// Directories specifies where a call runs, using absolute paths. Without it, the region analyzes shell commands in a
// placeholder project and cannot tell whether a file tool accesses paths outside the project.
type Directories struct {
	Dir     string // working directory
	Project string
	Home    string
}

// Fields returns the object in data.directories.
func (d Directories) Fields() map[string]any {
	return map[string]any{"dir": d.Dir, "project": d.Project, "home": d.Home}
}

// WorkingDirectories returns the directories of the current process, or the zero value if it has no working directory
// or home directory.
func WorkingDirectories() Directories {
	dir, dirErr := os.Getwd()
	home, homeErr := os.UserHomeDir()
	if dirErr != nil || homeErr != nil {
		return Directories{}
	}
	return Directories{Dir: dir, Project: projectOf(dir, home), Home: home}
}

// projectOf returns the nearest directory from dir upward that has a ".git" and is not the home, or else dir. The guard
// finds a project in the same way, but this package must not link it.
func projectOf(dir, home string) string {
	for at := dir; at != filepath.Clean(home) && at != filepath.Dir(at); at = filepath.Dir(at) {
		if _, err := os.Lstat(filepath.Join(at, ".git")); err == nil {
			return at
		}
	}
	return dir
}

// withDirectories adds the sender's directories to a call whose whole input the region will receive. A region refuses a
// call that has a digest of directories but lacks an attachment.
func (p *Payload) withDirectories(sender Sender) (*Payload, error) {
	dirs := sender.Directories
	if dirs == (Directories{}) || sender.Attachments == AttachmentsNone || !p.IsCall() {
		return p, nil
	}

	input, hasInput := p.Data.Get("input")
	if !hasInput || len(attachment.DigestsIn(input)) > 0 {
		return p, nil
	}
	return p.With("directories", dirs.Fields())
}
