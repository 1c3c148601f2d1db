package agentcli

import (
	"bytes"
	"encoding/json"
	"io"
	"os"
)

// transcriptReadMax is how much of a transcript's end is searched for a refusal.
const transcriptReadMax = 8 << 20

// Refuser says who refused a tool call that the hook did not deny.
type Refuser string

// The values of [Refuser].
const (
	ByPerson Refuser = "person" // the user chose "No"
	ByCLI    Refuser = "cli"    // the CLI's own permissions, such as in a session without a user
)

// FindRefusal looks for a refused call in the transcript of Claude Code, which sends no event after a refusal. It
// returns "" if there is none. Other CLIs write other transcripts, which never match.
func FindRefusal(transcript, call string) Refuser {
	if transcript == "" || call == "" {
		return ""
	}

	f, err := os.Open(transcript) //nolint:gosec // the CLI named it, and nothing of it is shown
	if err != nil {
		return ""
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return ""
	}

	// After an error, search the part that was read.
	from := max(info.Size()-transcriptReadMax, 0)
	data, _ := io.ReadAll(io.NewSectionReader(f, from, transcriptReadMax))

	id, _ := json.Marshal(call) // a string can always be encoded
	idField := []byte(`"tool_use_id":` + string(id))
	for line := range bytes.Lines(data) {
		if !bytes.Contains(line, []byte(`"toolDenialKind"`)) || !bytes.Contains(line, idField) {
			continue
		}

		var l struct {
			Kind     string `json:"toolDenialKind"`
			ByPerson bool   `json:"toolDenialByPerson"`
		}
		switch {
		case json.Unmarshal(line, &l) != nil || l.Kind == "":
			// The words are inside a text, and are not fields of the line.
		case l.ByPerson:
			return ByPerson
		default:
			return ByCLI
		}
	}

	return ""
}
