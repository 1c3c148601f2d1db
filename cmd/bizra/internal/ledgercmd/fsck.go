package ledgercmd

import (
	"encoding/hex"
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// fsckOptions are the flags of `bizra ledger audit` for the disk of a stopped node.
type fsckOptions struct {
	mirrorOf string
	scratch  string
	dataDir  string
}

func (opts *fsckOptions) addFlags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&opts.dataDir, "data-dir", "", "check the data directory of a stopped node")
	cmd.Flags().StringVar(&opts.mirrorOf, "mirror", "",
		"check the node's mirror of this region instead of its own ledger")
	cmd.Flags().StringVar(&opts.scratch, "scratch", "", "directory for temporary files (default: the system "+
		"temporary directory)")
}

// checkFlags refuses the flags that the check of a disk does not use, if the command line asks for that check.
func (opts *fsckOptions) checkFlags(cmd *cobra.Command) error {
	if !option.IsGiven(cmd, "data-dir") && opts.mirrorOf == "" && opts.scratch == "" {
		return nil
	}

	for _, name := range []string{"node", "backup", "federation", "progress-dir"} {
		if option.IsGiven(cmd, name) {
			return usage.Errorf("--%s cannot be used when checking a disk with --data-dir", name)
		}
	}
	return option.Require("data-dir", opts.dataDir, "specify the stopped node's data directory")
}

func (opts *fsckOptions) run(cmd *cobra.Command) (err error) {
	bar := terminal.NewProgress(cmd.ErrOrStderr(), "checking", 100, false)
	progress := func(_ string, done, total int64) { bar.Set(100 * done / max(total, 1)) }
	var report recovery.FsckReport
	if opts.mirrorOf == "" {
		report, err = recovery.Fsck(cmd.Context(), opts.dataDir, opts.scratch, progress)
	} else {
		report, err = recovery.FsckMirror(cmd.Context(), opts.dataDir, opts.mirrorOf, opts.scratch, progress)
	}

	bar.Finish()
	if err != nil {
		return err
	}

	result := struct {
		DataDir     string `json:"data_dir"`
		Entries     int64  `json:"entries"`
		From        int64  `json:"replayed_from"`
		Sessions    int64  `json:"sessions"`
		Agents      int64  `json:"agents"`
		Checkpoints int64  `json:"checkpoints"`
		Applied     uint64 `json:"applied_index"`
		Root        string `json:"root"`
		State       string `json:"state"`

		Restart       *verify.Restart     `json:"restart,omitempty"`
		MissingInputs audit.MissingInputs `json:"missing_inputs,omitzero"`
	}{
		DataDir:     opts.dataDir,
		Entries:     report.Entries,
		From:        report.From,
		Sessions:    report.Sessions,
		Agents:      report.Agents,
		Checkpoints: report.Checkpoints,
		Applied:     report.Applied,
		Root:        hex.EncodeToString(report.Root[:]),
		State:       hex.EncodeToString(report.State[:]),
		Restart:     verify.LastRestart(report.Document),

		MissingInputs: report.MissingInputs,
	}

	checked := filepath.Clean(opts.dataDir)
	if opts.mirrorOf != "" {
		checked = fmt.Sprintf("the mirror of region %s in %s", opts.mirrorOf, checked)
	}

	if report.From > 0 {
		cli.Note(cmd,
			"This ledger is pruned, so the replay started from a snapshot. The first %s were not replayed: run "+
				"`bizra ledger audit --backup DIR` on the archive to verify them.", describe.Entries(report.From))
	}
	if report.MissingInputs.Count > 0 {
		cli.Note(cmd, "%v.", report.MissingInputs)
	}

	restart := ""
	if result.Restart != nil {
		restart = result.Restart.String() + "\n"
	}
	return cli.Showf(cmd, result,
		"ledger and state of %s are correct: %s replayed, %s, %s, %s\nroot   %s\nstate  %s\n%s",
		checked, describe.Entries(report.Entries-report.From),
		format.Count(report.Sessions, "session", "sessions"), format.Count(report.Agents, "agent", "agents"),
		format.Count(report.Checkpoints, "checkpoint", "checkpoints"), result.Root, result.State, restart)
}
