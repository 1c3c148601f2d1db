package e2e

import (
	"io/fs"
	"path/filepath"
	"testing"
)

// TestGuides_OperatorKeys rotates the only operator's key, and then replaces it after a theft.
func TestGuides_OperatorKeys(t *testing.T) {
	tour := newHostsTour(t)
	tour.follow(parseHostSteps(readTour(t, "docs/cluster/operations.md")))
	tour.follow(parseHostSteps(readSection(t, "join.md", "Join by multiaddr")))

	// The guide has the operator bring the recovery key to a server.
	const recoveryKey = "acme-eu-recovery.key"
	err := filepath.WalkDir(filepath.Join(tour.homes, "admin"), func(path string, file fs.DirEntry, err error) error {
		if err == nil && file.Name() == recoveryKey {
			copyFile(t, path, filepath.Join(tour.homes, "first", recoveryKey))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	tour.follow(parseHostSteps(readTour(t, "docs/cluster/keys.md")))
}
