package corpus

import (
	"encoding/json"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// Reports is what 0.1.0 reported about the workstations and the team.
type Reports struct {
	ProofDigests []string `json:"proof_digests"` // of more-proofs.jsonl

	Workstation struct {
		Region
		OnlyInIndex []string            `json:"only_in_index"` // IDs of the calls whose log lines are gone
		Searches    map[string][]string // IDs of calls, by the flags of `bizra log`
	}
	TeamWorkstation struct {
		Unsent []string // IDs of calls
	} `json:"team_workstation"`

	Team, Recovered Region
	Volumes         map[string]Volume // by archive
}

// Region describes the data directory of a voter. Its backup ends at the same entry.
type Region struct {
	Ledger Ledger
	Recall map[string][]Memory // by query
}

// Ledger identifies a ledger and its state.
type Ledger struct {
	Entries     int64
	Root, State string // in hex
}

// Memory is a result of `bizra memory search --json`, without its score.
type Memory struct {
	ID, Scope, Owner, Author, Time, Text, Replaces string
	Index                                          int64
}

// Volume describes the volume of a container.
type Volume struct {
	Invitation   string
	Conversation string // of the unsent calls
}

// ReadReports reads expected/reports.json.
func ReadReports(t testing.TB) (reports Reports) {
	t.Helper()
	check.NoError(t, json.Unmarshal(Read(t, "expected/reports.json"), &reports))
	return reports
}
