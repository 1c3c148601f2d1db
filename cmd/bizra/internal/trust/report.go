package trust

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/storage/backup"
)

// Summary has the properties by which people compare documents.
type Summary struct {
	Name            string `json:"name"`
	Version         int64  `json:"version"`
	Digest          string `json:"digest"`
	PolicyHash      string `json:"policy_hash"`
	Regions         int    `json:"regions"`
	Quorum          int    `json:"quorum"`
	FaultsTolerated int    `json:"faults_tolerated"`
	Document        string `json:"document,omitempty"` // file that the command wrote
}

// Summarize returns the summary of a document. written is the file that the command saved it in, or "".
func Summarize(d *federation.Document, written string) Summary {
	n := len(d.Regions)
	return Summary{
		Name:            d.Name,
		Version:         d.Version,
		Digest:          fmt.Sprintf("%x", d.Digest()),
		PolicyHash:      d.Constitution.PolicyHash(),
		Regions:         n,
		Quorum:          federation.Quorum(n),
		FaultsTolerated: federation.FaultsTolerated(n),
		Document:        written,
	}
}

// WriteText prints the summary for a person.
func (s Summary) WriteText(w io.Writer) {
	fmt.Fprintf(w,
		"federation   %s, version %d\ndigest       %s\npolicy_hash  %s\n"+
			"regions      %d; a certificate requires %d, and %d may be faulty\n",
		s.Name, s.Version, s.Digest, s.PolicyHash, s.Regions, s.Quorum, s.FaultsTolerated)
	if s.Document != "" {
		fmt.Fprintf(w, "document     %s\n", s.Document)
	}
}

// Checkpoint is a checkpoint that a quorum has signed.
type Checkpoint struct {
	OriginLine string   `json:"origin"`
	Size       int64    `json:"size"`
	Root       string   `json:"root"`
	State      string   `json:"state"`
	TimeMillis int64    `json:"time_ms"`
	Cosigners  []string `json:"cosigners"`
}

// NewCheckpoint returns a checkpoint in the form of the output of --json.
func NewCheckpoint(c *checkpoint.Checkpoint, cosigners []string) *Checkpoint {
	return &Checkpoint{
		OriginLine: c.OriginLine,
		Size:       c.Size,
		Root:       hex.EncodeToString(c.Root[:]),
		State:      hex.EncodeToString(c.State[:]),
		TimeMillis: c.TimeMillis,
		Cosigners:  append([]string{}, cosigners...),
	}
}

// NotAttested is the caveat for a ledger that only its own region has signed.
const NotAttested = "committed, not attested: no other region has verified it, so the region's owner could rewrite it"

// ErrNotConfirmed means that a bundle or a ledger is valid, but contradicts the leader's analysis of a call. It has an
// exit code of its own.
var ErrNotConfirmed = errors.New("NOT CONFIRMED: repeating the leader's analysis did not confirm it")

// InputNotAttested is the caveat for the effects that a leader found in the input of a call.
const InputNotAttested = "other regions do not check inputs; they rely on the leader's analysis"

// NoteBackup checks a backup, and says how many attachments it has and what is damaged.
func NoteBackup(cmd *cobra.Command, from backup.Dir) {
	bar := terminal.NewProgress(cmd.ErrOrStderr(), "checking the backup", terminal.SizeUnknown, false)
	contents, err := from.Check(cmd.Context(), bar.SetTotal)
	bar.Finish()

	if err != nil {
		cli.Note(cmd, "cannot verify the backup's attachments: %v", err)
	} else {
		cli.Note(cmd, "%v", contents)
	}
}
