package settings

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/internal/durable"
)

// A local home is one that a program has made for itself, before `bizra up`. It is an ordinary home whose region has
// not started yet: the built-in rules decide, and the records wait in the outbox.

// MakeLocal makes dir a local home, unless it is a home already. dir must be absolute. Several processes may call it
// at the same time.
func MakeLocal(dir string) error {
	if err := durable.MkdirAll(dir, homefile.DirMode); err != nil {
		return err
	}

	// Any user of the machine could listen at the default address, and would get the records and choose the rules.
	config := Config{Local: true, Nodes: []string{"unix://" + filepath.Join(dir, fileNodeSocket)}}.withDefaults()
	if err := config.Validate(); err != nil {
		return err
	}
	return homefile.WriteOnce(filepath.Join(dir, FileConfig), config.encode())
}

// IsLocal reports whether the home is local. An agent cannot make another home local by editing its configuration.
func (s *Settings) IsLocal() bool {
	if !s.Config.Local {
		return false
	}

	namesRegion := !strings.HasSuffix(s.Config.Nodes[0], fileNodeSocket) // a person has set the home up by hand
	return !namesRegion && CheckNeverSetUp(s.Dir) == nil
}

// CheckNeverSetUp returns an error if a home has ever had a service, a region or an approver, as far as files show.
// The directory need not exist.
func CheckNeverSetUp(dir string) error {
	traces := signedPaths(dir)
	for _, name := range []string{FileServiceLock, FileApprover, FileTeam, FilePolicy, dirRegion} {
		traces = append(traces, filepath.Join(dir, name))
	}

	for _, path := range traces {
		if _, err := os.Lstat(path); err == nil {
			return fmt.Errorf("%s indicates that bizra was set up here", path)
		}
	}
	return nil
}

// markerExtension ends the name of a file in [externalStateDir] that has the path of a home.
const markerExtension = ".home"

func markerPath(dir string) string {
	return filepath.Join(externalStateDir(), homefile.ShortDigest([]byte(dir))+markerExtension)
}

// MarkSetUp records that the home in dir is set up, for [CheckNoOtherHome]. dir must be absolute.
func MarkSetUp(dir string) error {
	if externalStateDir() == "" {
		return nil // local mode needs a home directory too
	}
	if err := durable.MkdirAll(externalStateDir(), homefile.DirMode); err != nil {
		return err
	}
	return homefile.WriteDurably(markerPath(dir), []byte(dir+"\n"))
}

// UnmarkSetUp undoes [MarkSetUp].
func UnmarkSetUp(dir string) error {
	if homefile.IsMissing(markerPath(dir)) {
		return nil
	}
	return durable.RemoveIfExists(markerPath(dir))
}

// CheckNoOtherHome returns an error if this user has set up a home or signed its settings, wherever it is.
func CheckNoOtherHome() error {
	dir := externalStateDir()
	files, _ := os.ReadDir(dir) // it is missing before the first setup
	for _, file := range files {
		path := filepath.Join(dir, file.Name())
		switch filepath.Ext(path) {
		case markerExtension:
			home, _ := homefile.ReadBounded(path) // the marker counts even if it cannot be read
			return fmt.Errorf("%s indicates that bizra was set up in another directory, %s",
				path, bytes.TrimSpace(home))
		case ".json":
			return fmt.Errorf("%s indicates that bizra was set up in another directory", path)
		}
	}
	return nil
}
