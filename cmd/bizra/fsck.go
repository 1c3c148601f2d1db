package main

import (
	"encoding/hex"
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/offline"
)

type fsckOptions struct {
	copyOf  string
	scratch string
	home    string
}

func newFsckCommand() *cobra.Command {
	opts := &fsckOptions{}
	c := &cobra.Command{
		Use:   "fsck --home DIR",
		Short: "Check the disk of a stopped node: execute every entry again and compare",
		Args:  takes(),
		Long: `fsck checks the hashes and indexes of the ledger. It also executes every entry again, and compares the root, the state, every session
and every seal with the disk. It changes nothing. Stop the node first.`,
		Example: "  bizra fsck --home demo/eu-1\n  bizra fsck --home demo/eu-1 --copy us",
		RunE:    opts.run,
	}

	neededFlag(c, &opts.home, "home", "the node's home", "name the node's home")
	c.Flags().StringVar(&opts.copyOf, "copy", "", "check the copy of this other region's ledger instead of the node's own")
	c.Flags().StringVar(&opts.scratch, "scratch", "", "folder for temporary files (default: that of the system)")
	return c
}

func (opts *fsckOptions) run(cmd *cobra.Command, _ []string) (err error) {
	home := opts.home
	bar := newProgress(cmd, "checking", 100, false)
	scratch := opts.scratch
	region := opts.copyOf
	progress := func(_ string, done, total int64) { bar.at(100 * done / max(total, 1)) }
	var report offline.FsckReport
	if region == "" {
		report, err = offline.Fsck(cmd.Context(), home, scratch, progress)
	} else {
		report, err = offline.FsckMirror(cmd.Context(), home, region, scratch, progress)
	}

	bar.done()
	if err != nil {
		return err
	}

	result := struct {
		Home     string `json:"home"`
		Entries  int64  `json:"entries"`
		Sessions int64  `json:"sessions"`
		Agents   int64  `json:"agents"`
		Seals    int64  `json:"seals"`
		Applied  uint64 `json:"applied_index"`
		Root     string `json:"root"`
		State    string `json:"state"`
	}{
		home, report.Entries, report.Sessions, report.Agents, report.Seals, report.Applied,
		hex.EncodeToString(report.Root[:]), hex.EncodeToString(report.State[:]),
	}

	checked := filepath.Clean(home)
	if region != "" {
		checked = fmt.Sprintf("the copy of region %s in %s", region, checked)
	}

	return showf(cmd, result, "ledger and state of %s are correct: %s re-executed, %s, %s, %s\nroot   %s\nstate  %s\n", checked, entries(report.Entries),
		format.Count(report.Sessions, "session", "sessions"), format.Count(report.Agents, "agent", "agents"), format.Count(report.Seals, "seal", "seals"), result.Root, result.State)
}
