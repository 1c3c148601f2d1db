package agentcli

import (
	"bytes"
	"encoding/json"
	"io"
	"os"
)

// transcriptReadMax is how much of a transcript's end is searched for a refusal.
const transcriptReadMax = 8 << 20

// Refusal says what has stopped a tool call that the hook did not deny.
type Refusal string

// The values of [Refusal].
const (
	ByPerson    Refusal = "person"      // the user chose "No"
	ByCLI       Refusal = "cli"         // the CLI's own permissions, such as in a session without a user
	Interrupted Refusal = "interrupted" // the call may have run, for example until the user pressed Esc
)

// FindRefusal looks for a refused call in the transcript of Claude Code, which sends no event after a refusal. It
// returns "" if there is none. Other CLIs write other transcripts, which never match.
func FindRefusal(transcript, call string) Refusal {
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

		// Without Kind, the words are inside a text, and are not fields of the line.
		var denial transcriptDenial
		if json.Unmarshal(line, &denial) == nil && denial.Kind != "" {
			return denial.refusal()
		}
	}

	return ""
}

// transcriptDenial has the fields with which Claude Code marks the result of a stopped call.
type transcriptDenial struct {
	Kind       string `json:"toolDenialKind"`
	ByPerson   bool   `json:"toolDenialByPerson"`
	Ended      string `json:"toolCallEnded"` // such as "stopped_during_run"
	Permission struct {
		Decision string `json:"decision"`
		Source   string `json:"source"`
	} `json:"permissionDecision"`
}

// refusal says that the call did not run only if there is evidence for that. An interrupted call has the same Kind as a
// rejected one.
func (d *transcriptDenial) refusal() Refusal {
	switch {
	case d.Ended != "":
		return Interrupted
	case d.ByPerson, d.Permission.Source == "user_reject":
		return ByPerson
	case d.Permission.Decision == "reject":
		return ByCLI
	default:
		return Interrupted
	}
}
