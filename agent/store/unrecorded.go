package store

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"path/filepath"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/internal/durable"
)

// If the store fails, reads still run, and denials may be lost. Such calls are counted in a file that is overwritten in
// place, which works on a full disk. The agent's serials later skip that many numbers, so the region reports a gap.

const (
	fileUnrecorded  = "unrecorded.json"
	unrecordedBytes = 8 << 10 // room for more agents than a home has
)

// reserveUnrecorded creates the file while the disk has room.
func reserveUnrecorded(dir string) {
	if path := filepath.Join(dir, fileUnrecorded); homefile.IsMissing(path) {
		_ = homefile.WriteOnce(path, bytes.Repeat([]byte(" "), unrecordedBytes)) // the next process tries again
	}
}

// Unrecorded returns how many calls have no record and no gap yet, by the name of their agent. dir is the home.
func Unrecorded(dir string) map[string]int64 {
	var counts map[string]int64
	text, _ := os.ReadFile(filepath.Join(dir, fileUnrecorded)) //nolint:gosec // a file of the home
	if json.Unmarshal(text, &counts) != nil || counts == nil { // a new file is blank
		return map[string]int64{}
	}
	return counts
}

// AddUnrecorded changes an agent's count in [Unrecorded], but not below 0. It only reports whether that has
// worked, because it is the last resort after an error.
func AddUnrecorded(dir, agent string, calls int64) bool {
	name := settings.AgentName(agent)
	if calls < 0 && Unrecorded(dir)[name] == 0 {
		return false
	}

	ctx, cancel := context.WithTimeout(context.Background(), logTimeout)
	defer cancel()
	file, err := durable.Lock(ctx, filepath.Join(dir, fileUnrecorded), durable.LockPoll)
	if err != nil {
		return false
	}
	defer file.Close()

	counts := Unrecorded(dir)
	if counts[name] += calls; counts[name] <= 0 {
		delete(counts, name)
	}

	text := homefile.Marshal(counts)
	_, err = file.WriteAt(append(text, bytes.Repeat([]byte(" "), max(unrecordedBytes-len(text), 0))...), 0)
	return err == nil
}
