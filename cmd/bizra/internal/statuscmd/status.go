// Package statuscmd implements `bizra status` and `bizra region nodes`, which show the state of a workstation, a node
// or a region.
package statuscmd

import (
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/service/servicedir"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// NewCmdStatus returns `bizra status`.
func NewCmdStatus() *cobra.Command {
	opts := &target.Options{}
	ofNode := target.GetAndShow(opts, (*client.Client).Status, printStatus)
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show how your agents are guarded, or the state of a node and its region",
		Args:  cli.ExactArgs(),
		Long: `status shows the service that "bizra up" started, the agent CLIs that it governs, what waits, and the
newest calls. With a login or --node, or if you never ran "bizra up", it shows a node and its region.`,
		Example: `  bizra status
  bizra status --node http://10.0.0.7:8420 --json
  bizra status --node unix://$HOME/.bizra/node.sock`,
		RunE: func(cmd *cobra.Command, args []string) error {
			home, ok := opts.WantsWorkstation()
			if ok && cli.Must(cmd.Flags().GetBool("verbose")) {
				if home, err := homedir.OpenDefault(); err == nil {
					return runHookStatus(cmd, home)
				}
			}
			if ok && servicedir.HasRegion(home) {
				return runWorkstationStatus(cmd, home)
			}
			opts.NoteSource(cmd)
			err := ofNode(cmd, args)
			if ok && target.IsUnreachable(err) {
				return whyNothingRuns(home)
			}
			return err
		},
	}

	opts.AddNodeFlag(cmd)
	cmd.Flags().Bool("verbose", false, "show details, such as the records that wait")
	return cmd
}

// whyNothingRuns says what to start on a machine where no node answers.
func whyNothingRuns(home homedir.Dir) error {
	if _, err := os.Stat(servicedir.DefaultDataDir(home)); err == nil {
		return fmt.Errorf("the node in %s does not run: repeat the `bizra node` command that first started it",
			format.Tilde(servicedir.DefaultDataDir(home)))
	}

	if home, _ := target.HomeIfSetUp(); home != nil && home.IsLocal() {
		return fmt.Errorf("%w, which takes over the record of local mode; `bizra log` shows it", homedir.ErrNotSetUp)
	}
	return homedir.ErrNotSetUp
}

func breakerText(agent string) string {
	return fmt.Sprintf("open for %s; to close it: bizra agent reset %s",
		terminal.Escape(agent), format.Shell(terminal.Escape(agent)))
}

func printStatus(out io.Writer, status *wire.Status) {
	ready := "ready"
	switch {
	case status.Removed:
		ready = "removed"
	case !status.Ready:
		ready = "NOT READY: " + status.Reason
	}

	for _, found := range status.Findings {
		fmt.Fprintf(out, "%s: %s. %s\n",
			describe.Urgency(found.Severity), terminal.Escape(found.Text), terminal.Escape(describe.Advice(found)))
	}

	// The first column has the same width with and without missing votes.
	columns := tabwriter.NewWriter(out, len("votes missing")+2, 8, 2, ' ', 0)
	fmt.Fprintf(columns, "node\t%s, %s of region %s of %s, %s\n",
		status.Node, status.Role, status.Region, status.Federation, ready)
	fmt.Fprintf(columns, "version\t%s, started %s\n", status.Program, status.Started)
	fmt.Fprintf(columns, "peer id\t%s\n", status.PeerID)
	for _, a := range status.Addresses {
		fmt.Fprintf(columns, "address\t%s\n", a)
	}

	fmt.Fprintf(columns, "document\tversion %d, digest %s\n", status.Document.Version, status.Document.Digest)
	fmt.Fprintf(columns, "policy hash\t%s\n", status.Document.PolicyHash)
	fmt.Fprintf(columns, "state version\t%s\n", versionText(&status.StateVersion))

	printRaft(columns, status)
	printLedger(columns, status)
	for _, name := range status.OpenBreakers {
		fmt.Fprintf(columns, "breaker\t%s\n", breakerText(name))
	}

	for _, machine := range status.Gaps {
		callview.WriteGaps(columns, &machine)
	}
	if status.Disk != nil {
		printDisk(columns, status)
	}
	fmt.Fprintf(columns, "keeps\t%s\n", terminal.Escape(describe.Retention(status)))
	for _, aside := range status.SetAside {
		fmt.Fprintf(columns, "set aside\t%s; delete with %s\n",
			terminal.Escape(describe.SetAside(aside)), terminal.Escape(describe.PurgeCommand(aside)))
	}

	printVoters(columns, status)
	printAttestation(columns, status)
	if status.Parent != nil {
		fmt.Fprintf(columns, "parent\t%s\n", terminal.Escape(describe.Parent(status.Parent)))
	}
	if status.Role == wire.RoleVoter && status.Raft.Leader == "" && !status.Removed {
		fmt.Fprintf(columns, "leader\tnone known: proofs wait for an election, reads need --stale\n")
	}
	columns.Flush()
}

func printRaft(w io.Writer, s *wire.Status) {
	switch {
	case s.Role != wire.RoleVoter:
	case s.Raft.State == "":
		fmt.Fprintf(w, "raft\tnot started\n")
	case s.Ready: // Raft's own entries are never applied, so the indexes always differ
		fmt.Fprintf(w, "raft\t%s, term %d, index %d\n", s.Raft.State, s.Raft.Term, s.Raft.LastIndex)
	default:
		fmt.Fprintf(w, "raft\t%s, term %d, applied %d of %d\n",
			s.Raft.State, s.Raft.Term, s.Raft.AppliedIndex, s.Raft.LastIndex)
	}

	if s.Raft.Receiving != "" {
		fmt.Fprintf(w, "catching up\t%s\n", s.Raft.Receiving)
	}
}

func printLedger(w io.Writer, s *wire.Status) {
	if s.Ledger.Size == 0 {
		fmt.Fprintf(w, "ledger\tno entries yet\n")
	} else {
		fmt.Fprintf(w, "ledger\t%s, root %s\n", describe.Entries(s.Ledger.Size), s.Ledger.Root)
	}

	if seal := s.Ledger.Seal; seal != nil {
		fmt.Fprintf(w, "state hash\t%s after %s, at %s\n",
			seal.State, describe.Entries(seal.Size), describe.LogTime(seal.Time.String()))
	}
}

func printDisk(w io.Writer, s *wire.Status) {
	d := s.Disk
	free := describe.Disk(d)
	switch {
	case d.Low && d.FreeBytes >= d.MinBytes:
		free += fmt.Sprintf("; LOW: only %d free inodes, so it accepts no proofs while it is the leader",
			d.FreeFiles)
	case d.Low:
		free += fmt.Sprintf("; LOW: below %d MiB it accepts no proofs while it is the leader", d.MinBytes>>20)
	}
	fmt.Fprintf(w, "disk\t%s\n", free)
}

func printVoters(w io.Writer, s *wire.Status) {
	for _, v := range s.Voters {
		leads := ""
		if v.Leader {
			leads = ", leads"
		}
		if v.Silent {
			leads += ", DOES NOT ANSWER"
		}
		if lacks := s.Ledger.Size - v.Entries; v.BehindMillis > 0 && lacks > 0 {
			leads += ", " + describe.Entries(lacks) + " behind"
		}
		if v.Detail != "" {
			leads += ", its change waits: " + v.Detail
		}
		fmt.Fprintf(w, "%s %s\t%s%s\n", v.Suffrage, v.Name, v.NodeKey, leads)
	}
}

// versionText returns the state version in force, and the nodes that delay the next one.
func versionText(v *outcome.StateVersionStatus) string {
	text := "none before the first entry"
	if v.Active > 0 {
		text = fmt.Sprint(v.Active)
	}
	if v.Newer > 0 {
		text += fmt.Sprintf("; UPGRADE THIS NODE: it knows version %d, other nodes know version %d, "+
			"and it stops when the newer version comes into force",
			v.Known, v.Newer)
	}
	if len(v.WaitsFor) > 0 {
		text += fmt.Sprintf("; version %d waits for an upgrade of %s", v.Active+1, strings.Join(v.WaitsFor, ", "))
	}
	return text
}

// printAttestation prints how much of the ledger is certified, and the state of the votes between the regions.
func printAttestation(w io.Writer, status *wire.Status) {
	attestation := &status.Attestation
	certified := "nothing yet"
	if attestation.Attested > 0 {
		certified = fmt.Sprintf("%s, until %s",
			describe.Entries(attestation.Attested), describe.LogTime(attestation.Time.String()))
	}

	label := "attested"
	isOnlyRegion := attestation.Needed == 0 && status.Local == nil
	switch {
	case isOnlyRegion:
		label = "signed"
		certified += "; no other region checks this ledger"
	case attestation.Needed == 0:
	case attestation.Waiting > 0:
		certified += fmt.Sprintf("; %s for the votes of %s",
			format.Count(attestation.Waiting, "checkpoint waits", "checkpoints wait"),
			format.Count(attestation.Needed, "other region", "other regions"))
	case attestation.Attested < status.Ledger.Size:
		certified += "; the next certificate covers " + format.Count(status.Ledger.Size-attestation.Attested,
			"more entry",
			"more entries")
	case attestation.Attested > 0:
		certified += "; all entries are attested"
	}

	fmt.Fprintf(w, "%s\t%s\n", label, certified)
	if len(attestation.Missing) > 0 {
		fmt.Fprintf(w, "votes missing\t%s\n", strings.Join(attestation.Missing, ", "))
	}
	if attestation.Unsigned != "" {
		fmt.Fprintf(w, "CANNOT SIGN\tproofs are committed, but certificates are late: %s\n",
			terminal.Escape(attestation.Unsigned))
	}
	if attestation.Evidence {
		fmt.Fprintf(w,
			"EVIDENCE\tthis region signed two contradicting statements: docs/guides/recovery.md says what to do\n")
	}
	if l := status.Local; l != nil && l.Local {
		fmt.Fprintf(w,
			"LOCAL ONLY\tno contact with other regions since %s; proofs are committed now and attested later\n",
			l.Since)
	}
	if status.Document.EndedBy > 0 {
		return // the other regions refuse connections
	}

	for i := range status.Regions {
		r := &status.Regions[i]
		if status.Role != wire.RoleVoter && !r.Evidence {
			continue // only voters follow other regions
		}
		fmt.Fprintf(w, "region %s\t%s\n", r.Region, regionText(r))
		if text := votesText(r); text != "" {
			fmt.Fprintf(w, "\t%s\n", terminal.Escape(text))
		}
	}
}

func regionText(r *wire.RegionStatus) string {
	text := fmt.Sprintf("%s re-executed, %d behind, voted for %d, attested %d",
		describe.Entries(r.Size), r.LagEntries, r.Voted, r.Attested)
	switch {
	case r.Evidence:
		return text + ", EVIDENCE: it signed two contradicting statements, and gets no votes"
	case r.Blamed != "":
		return text + ", REFUSED: " + r.Blamed
	case r.EarlyUntil != "":
		return text + ", its clock is ahead of ours: correct the wrong clock, otherwise we wait until " + r.EarlyUntil
	case !r.Following:
		return text + ", not followed: " + strings.Join(strings.Fields(r.Reason), " ")
	default:
		return text
	}
}

// votesText returns the problems between this region and another one.
func votesText(r *wire.RegionStatus) string {
	var parts []string
	add := func(is bool, format string, args ...any) {
		if is {
			parts = append(parts, fmt.Sprintf(format, args...))
		}
	}

	add(r.Missing > 0, "%d of our checkpoints lack its vote", r.Missing)
	add(r.Waiting > 0, "%d of its checkpoints wait for our vote", r.Waiting)
	add(r.Pending,
		"pending: it gets no votes until we have taken over the locks on it from before the document changed")
	add(r.Frozen, "frozen: we have voted to readmit it, so it gets no votes until the next federation document")
	add(r.Refuses != "", "it refuses our ledger: %s", r.Refuses)
	add(r.Refusal != "", "we refuse its ledger: %s", r.Refusal)
	add(r.Diverged != "", "its ledger cannot be re-executed: %s", r.Diverged)
	return strings.Join(parts, "; ")
}
