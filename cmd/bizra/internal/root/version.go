package root

import (
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"golang.org/x/sys/unix"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/fsm"
)

// programVersion returns the version that the linker has set, or else that of the module.
func programVersion(version string) string {
	if version != "" {
		return version
	}
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" {
		return info.Main.Version
	}
	return "unknown"
}

// aboutProgram is the information for a bug report.
type aboutProgram struct {
	Version      string `json:"version"`
	Commit       string `json:"commit"`
	Modified     bool   `json:"modified"` // since that commit
	Go           string `json:"go"`
	Platform     string `json:"platform"`
	Kernel       string `json:"kernel"`
	CPUs         int    `json:"cpus"`
	StateVersion int64  `json:"state_version"` // latest state version that this program knows
}

func newCmdVersion() *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Hidden:  true,
		Short:   "Print version and system information",
		Args:    cli.ExactArgs(),
		Example: "  bizra version --json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			v := describeProgram(cli.Version(cmd))
			changed := ""
			if v.Modified {
				changed = ", modified"
			}

			return cli.Showf(cmd, v,
				"bizra          %s\ncommit         %s%s\nbuilt          with %s for %s\nstate version  %d\n"+
					"system         %s, %d CPUs\n",
				v.Version, v.Commit, changed, v.Go, v.Platform, v.StateVersion, v.Kernel, v.CPUs)
		},
	}
}

func describeProgram(version string) aboutProgram {
	v := aboutProgram{
		Version:      version,
		Commit:       "unknown",
		Go:           runtime.Version(),
		Platform:     runtime.GOOS + "/" + runtime.GOARCH,
		Kernel:       "unknown",
		CPUs:         runtime.NumCPU(),
		StateVersion: fsm.LatestStateVersion,
	}
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			switch s.Key {
			case "vcs.revision":
				v.Commit = s.Value
			case "vcs.modified":
				v.Modified = s.Value == "true"
			}
		}
	}

	var system unix.Utsname
	if unix.Uname(&system) == nil {
		v.Kernel = unix.ByteSliceToString(system.Sysname[:]) + " " + unix.ByteSliceToString(system.Release[:])
	}
	return v
}

// newCmdMan writes the manual pages that packages contain.
func newCmdMan() *cobra.Command {
	return &cobra.Command{
		Use:     "man DIR",
		Short:   "Write man pages to a directory",
		Hidden:  true,
		Args:    cli.ExactArgs("a directory"),
		Example: "  bizra man man1",
		RunE: func(cmd *cobra.Command, args []string) error {
			cmd.Root().DisableAutoGenTag = true // the date would make each build differ
			return doc.GenManTree(cmd.Root(), &doc.GenManHeader{
				Section: "1",
				Manual:  "bizra",
				Source:  "bizra " + cli.Version(cmd),
			}, args[0])
		},
	}
}
