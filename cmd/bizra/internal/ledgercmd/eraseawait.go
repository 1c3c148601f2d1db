package ledgercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/erasure"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	erasureTimeout = 2 * time.Minute
	erasurePoll    = 100 * time.Millisecond
)

// remainingCopy is a place that may still have erased texts.
type remainingCopy struct {
	Kind string `json:"kind"` // voter, machine, file, backup or other
	Name string `json:"name,omitempty"`
	Text string `json:"text"`
}

// erasureResult is what has become of the orders.
type erasureResult struct {
	*outcome.Receipt                 // of the last
	Remaining        []remainingCopy `json:"remaining"`
	Incomplete       string          `json:"incomplete,omitempty"`

	faults error // the copies that bizra controls, and has not erased
}

func (r *erasureResult) addRemaining(kind, name, text string) {
	r.Remaining = append(r.Remaining, remainingCopy{Kind: kind, Name: name, Text: text})
}

func (r *erasureResult) addFault(text string, args ...any) {
	r.faults = errors.Join(r.faults, fmt.Errorf(text, args...))
}

// awaitErasure waits until this machine and the voters that respond have carried out the orders, and prints the result.
func (opts *eraseOptions) awaitErasure(cmd *cobra.Command, region *client.Client, result *erasureResult) error {
	stopWaiting := terminal.ShowWaiting(cmd.ErrOrStderr(), "erasing")
	opts.eraseLocally(cmd, result)
	result.awaitVoters(cmd.Context(), region)
	stopWaiting()

	for _, agentID := range slices.Sorted(maps.Keys(opts.found.agents)) {
		result.addRemaining("machine", agentID, "the local log of "+agentID+
			": its guard erases when it next connects, unless that is 0.1.0")
	}
	for _, agentID := range opts.otherAgents {
		result.addRemaining("other", agentID, "the workstation's other agent: "+opts.commandFor(cmd, agentID))
	}
	if opts.found.hasPermanentName {
		result.addRemaining("other", "", "the ledger, which keeps the name itself: the agent sent it as its session ID")
	}
	result.addRemaining("backup", "", "backups and archives: the next `bizra ledger backup` erases them, and "+
		"a restore from before it would undo the erasure")
	result.addRemaining("other", "",
		"exports, saved bundles, former voters and agents' transcripts: delete them yourself")
	return result.show(cmd)
}

func (r *erasureResult) show(cmd *cobra.Command) error {
	if r.faults != nil {
		r.Incomplete = r.faults.Error() // the receipt alone would look like success to a script
	}

	var err error
	if r.faults == nil && !cli.WantsJSON(cmd) {
		err = signing.ShowReceipt(cmd, r.Receipt, "the attachments are erased")
	} else {
		const text = "the request was recorded as entry %d of region %s, but the erasure may be incomplete\n"
		err = cli.Showf(cmd, r, text, cli.OrZero(r.Index), r.Region)
	}

	if !cli.WantsJSON(cmd) {
		const shownMax = 20
		cli.Note(cmd, "Copies may remain in:")
		for i, place := range r.Remaining {
			if i < shownMax || place.Kind != "machine" {
				cli.Note(cmd, "  %s", terminal.Escape(place.Text))
			} else if i == shownMax {
				cli.Note(cmd, "  more local logs, which --json lists")
			}
		}
	}
	return cmp.Or(err, r.faults)
}

// awaitVoters waits for the voters that respond, and notes the others.
func (r *erasureResult) awaitVoters(ctx context.Context, region *client.Client) {
	isDone := func(voter wire.VoterStatus) bool {
		return voter.ErasedThrough != nil && *voter.ErasedThrough >= cli.OrZero(r.Index)
	}
	isWorking := func(voter wire.VoterStatus) bool {
		return voter.ErasedThrough != nil && !isDone(voter) && !voter.AttachmentsDamaged
	}

	status, err := region.Status(ctx)
	for deadline := time.Now().Add(erasureTimeout); err == nil && slices.ContainsFunc(status.Voters, isWorking); {
		if periodic.Sleep(ctx, erasurePoll) != nil || time.Now().After(deadline) {
			break
		}
		status, err = region.Status(ctx)
	}

	problem, _ := errors.AsType[*wire.Problem](err)
	if problem != nil && (problem.Status == http.StatusUnauthorized || problem.Status == http.StatusForbidden) {
		r.addRemaining("voter", "", "the voters, whose status you may not read: each logs when it is done")
		return
	}
	if err != nil {
		r.addFault("cannot check the voters: run `bizra status`: %w", err)
		return
	}

	for _, voter := range status.Voters {
		name := terminal.Escape(voter.Name)
		switch {
		case voter.AttachmentsDamaged:
			r.addFault("%s has damaged attachments, so the text may remain on its disk: "+
				"run `bizra status` to see how to replace it", name)
		case isWorking(voter):
			r.addFault("%s has not confirmed the erasure: see its log", name)
		case voter.Silent:
			r.addRemaining("voter", voter.Name, "voter "+name+", which is not responding: it erases when it returns")
		case !isDone(voter):
			r.addRemaining("voter", voter.Name, "voter "+name+", which has not confirmed: it logs when it is done")
		}

		for _, path := range voter.KeptTexts {
			r.addFault("the text may remain in %s on %s, which a repair has kept: "+
				"delete that to complete the erasure", terminal.Escape(path), name)
		}
	}
}

// eraseLocally makes this machine follow the erasures now, if it has some of their agents.
func (opts *eraseOptions) eraseLocally(cmd *cobra.Command, result *erasureResult) {
	home, err := homedir.OpenDefault()
	if err != nil {
		return // it is no workstation
	}
	defer home.Close()

	others := len(opts.found.agents)
	maps.DeleteFunc(opts.found.agents, func(agentID string, _ bool) bool {
		return !homefile.IsMissing(home.KeyPath(agentID))
	})
	if len(opts.found.agents) == others {
		return
	}

	err = erasure.CheckOrder(cmd.Context(), home, cli.OrZero(result.Index), result.Digest)
	if err := cmp.Or(err, callview.LocalLog(cmd, home).FollowErasures(cmd.Context())); err != nil {
		result.addRemaining("machine", "", "this machine's log")
		result.addFault("this machine's log still has the calls, and its service tries again: %w", err)
	}

	// Nothing can safely change these files, and they may have the only copy of other records.
	kept, err := store.DamagedFiles(home.Dir)
	if err != nil {
		result.addFault("cannot look for damaged logs: %w", err)
	}
	if opts.found.isInOtherLedger {
		kept = append(kept, home.Glob(homedir.ClosedRegion+"*")...)
	}
	for _, path := range kept {
		result.addRemaining("file", path, format.Tilde(path))
		result.addFault("the text may remain in %s, which was set aside: delete that to complete the erasure",
			terminal.Escape(format.Tilde(path)))
	}

	if opts.found.isInOtherLedger && len(kept) == 0 {
		result.addRemaining("other", "", "the region that this machine has left: ask its operators")
	}
}
