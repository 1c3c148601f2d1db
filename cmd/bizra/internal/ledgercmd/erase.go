package ledgercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
)

type eraseOptions struct {
	target.Options
	signing.OperatorOptions

	digests []string
	call    string
	session string
	agent   string
	reason  string
	unknown bool
	yes     bool

	known    []string // see [operate.CopyFinder.FindCopies]
	selected conversations
	found    *foundCalls

	otherAgents   []string // of the workstation that --agent names
	isFormerAgent bool     // only the local log knows it, so no order can name it
}

func newCmdErase() *cobra.Command {
	opts := &eraseOptions{}
	cmd := &cobra.Command{
		Use:   "erase [SHA256...]",
		Short: "Erase attachments from all voters in a region",
		Args:  cobra.ArbitraryArgs,
		Long: `Erase attachments by SHA-256 digest (see "bizra log show --with-attachments"), or erase all existing
attachments of a call, session or agent. The erasure request is recorded in the ledger. The command
waits until the voters that respond and this machine's local log no longer have the texts, and lists
where copies may remain. Other voters, workstations and containers erase them when they next connect.

If a call required approval, its requests and other attempts contain copies of its arguments. These are
also found and erased, which requires read access to the audit log. On a pruned node, the search reads
the whole ledger, including the archive. If the search fails, the attachments you specified are still
erased, but the exit code is 1. If the archive is not mounted, nothing is erased.

An erasure requires as many operator signatures as a change to the federation document (operators_needed).

The command first counts the attachments, shows the contexts and some calls of each conversation,
and prompts for confirmation. If the voter never stored the attachments, the request is still recorded,
because a backup may contain them, but the exit code is 1. For a session or agent that the voter does not
know, that requires --record-unknown, because the request would publish what may be a person's name.`,
		Example: `  bizra ledger erase 9d61…
  bizra ledger erase --call 1042
  bizra ledger erase --session ticket-7 --agent shop
  bizra ledger erase --agent alice --reason 'requested by the user'`,
		RunE: opts.OnNode(opts.run),
	}

	opts.AddNodeFlag(cmd)
	opts.AddChangeFlags(cmd)
	cmd.Flags().StringVar(&opts.call, "call", "", "erase all attachments of the call with this `ID`")
	cmd.Flags().StringVar(&opts.session, "session", "",
		"erase all attachments of the session with this exact ID, or of the calls in this conversation")
	cmd.Flags().BoolVar(&opts.unknown, "record-unknown", false,
		"with --session or --agent, record the ID in the ledger permanently, even if the voter does not know it")
	cmd.Flags().StringVar(&opts.agent, "agent", "", "erase all attachments of this agent, or with --session only "+
		"those of its calls there; a workstation can have several agents")
	cmd.Flags().StringVar(&opts.reason, "reason", "", "reason for the erasure, stored as an erasable attachment")
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "skip the confirmation prompt")
	return cmd
}

func (opts *eraseOptions) run(cmd *cobra.Command, region *client.Client, args []string) error {
	opts.digests, opts.found = args, newFoundCalls()
	erasure := opts.selection()

	// The action has a field for each way of naming attachments that the user has used.
	ways := len(operate.Erase(erasure).Data)
	if opts.call != "" {
		ways++
	}
	if opts.narrowsSession() {
		ways--
	}
	if ways != 1 {
		return usage.Errorf("specify exactly one of: attachment SHA-256 digests, --call, --session or --agent")
	}
	erasure.Reason = opts.reason

	for _, digest := range args {
		var sum [32]byte
		if !pci.DecodeHex(sum[:], digest) {
			return usage.Errorf("%q is not a SHA-256 digest: run `bizra log show ID --with-attachments` to see all "+
				"64 hex digits", digest)
		}
	}

	if err := opts.DefaultToApprover(opts.ContextName()); err != nil {
		return err
	}

	if err := opts.checkApproverExists(); err != nil {
		return err
	}
	if err := opts.checkAgent(cmd, region); err != nil {
		return err
	}

	// No call has a copy of the key, and a voter that has lost it cannot count it.
	if status, err := region.Status(cmd.Context()); err == nil && status.LimitKey != nil &&
		slices.Contains(args, status.LimitKey.Digest) {
		return opts.eraseLimitKey(cmd, region, erasure)
	}

	// An operator who may not read can still erase, unless the attachments themselves must be found.
	copies, unsearched := opts.findCopies(cmd, region, &erasure)
	if errors.Is(unsearched, operate.ErrSeveralAgents) {
		return usage.Errorf("nothing was erased, because %v: select one with --agent", unsearched)
	}

	// A later run could not find the copies in the archive, because it would have no arguments to compare them with.
	if backup.IsPruned(unsearched) {
		return fmt.Errorf("nothing was erased, because pruned entries could not be searched: %w", unsearched)
	}

	// Likewise, a later run on an intact voter could not find the copies that the damage hides.
	problem, _ := errors.AsType[*wire.Problem](unsearched)
	if problem != nil && problem.Type == wire.TypeAttachmentsDamaged {
		return errors.New("nothing was erased, because this voter's attachments are damaged and cannot be searched: " +
			"use another voter. If there is none, run `bizra status` to see how to recover the region first")
	}

	if opts.call != "" && len(erasure.Attachments)+len(opts.found.proofs) == 0 {
		return unsearched
	}
	if unsearched != nil {
		cli.Note(cmd, "warning: the search for copies of these attachments is incomplete, so some may remain")
	}

	// An order with the session would cover the other agents too.
	if opts.narrowsSession() {
		return opts.eraseConversation(cmd, region, copies, unsearched)
	}

	count, err := opts.countCovered(cmd.Context(), region, erasure.Attachments)
	if err != nil {
		cli.Note(cmd, "warning: cannot preview the erasure or validate the names on this node: %v", err)
	}

	// A conversation is not a session of the ledger, so all of its attachments count as copies. If the count has
	// failed, the name may be a session after all, whose own attachments would remain.
	if opts.session != "" && !opts.mayRecordSession(count) {
		return opts.eraseConversation(cmd, region, copies, errors.Join(unsearched, err))
	}

	preview := opts.describeErasure(erasure.Attachments, count)
	if len(copies) > 0 {
		preview += "\nIt also erases " + format.Count(len(copies), "attachment", "attachments") +
			" from other attempts of the same calls, which contain copies of their arguments."
	}
	if agreed, err := cli.Preview(cmd, opts.yes, "Erase them?", "%s%s", preview, opts.selected); !agreed {
		return err
	}

	// The order is given in any case, because a backup or an archive can have attachments that the voters have pruned.
	// It comes last, so that a repetition after a failure still finds the copies.
	orders := opts.splitIntoOrders(slices.Concat(copies, erasure.Attachments))
	if opts.session != "" || (opts.agent != "" && !opts.isFormerAgent) {
		orders = append(orders, erasure)
	}
	return opts.submitOrders(cmd, region, orders, errors.Join(opts.checkNotMistyped(count), unsearched))
}

// checkApproverExists explains why nobody can erase on a workstation without an approver.
func (opts *eraseOptions) checkApproverExists() error {
	home, err := target.HomeIfSetUp()
	if home == nil || opts.OperatorKey != home.ApproverPath() || !homefile.IsMissing(opts.OperatorKey) {
		return err
	}
	return errors.New("nothing was erased, because an operator must sign, and this machine has no approver. " +
		"In a team, log in or use --operator-key. Otherwise run `bizra up --approver` first")
}

// selection returns the erasure of what the user has named, except for --call.
func (opts *eraseOptions) selection() operate.Erasure {
	return operate.Erasure{Attachments: opts.digests, Session: opts.session, AgentID: opts.agent}
}

// findNewCopies searches again, and returns the SHA-256 of the attachments that no order names.
func (opts *eraseOptions) findNewCopies(
	cmd *cobra.Command, region *client.Client, orders []operate.Erasure,
) ([]string, error) {
	isOrdered := map[string]bool{}
	for _, order := range orders {
		for _, digest := range order.Attachments {
			isOrdered[digest] = true
		}
	}

	erasure := opts.selection()
	copies, err := opts.findCopies(cmd, region, &erasure)
	found := slices.Concat(copies, erasure.Attachments)
	return slices.DeleteFunc(found, func(digest string) bool { return isOrdered[digest] }), err
}

// findCopies returns the SHA-256 of the attachments that the erasure would leave of its calls. With --call, it adds
// them to the erasure instead. With an error, it returns the copies that it has found so far.
func (opts *eraseOptions) findCopies(
	cmd *cobra.Command, region *client.Client, erasure *operate.Erasure,
) (copies []string, err error) {
	ctx := client.AwaitIndex(cmd.Context(), func(lag wire.IndexLag) {
		cli.Note(cmd, "Waiting for the node to finish indexing: %s "+
			"remaining.", format.Count(lag.Entries, "entry", "entries"))
	})
	if opts.Token != "" {
		region = region.WithToken(opts.Token)
	}

	bar := terminal.NewProgress(cmd.ErrOrStderr(), "searching the ledger", terminal.SizeUnknown, false)
	defer bar.Finish()

	// Only the search of a pruned ledger knows its size.
	stopWaiting := terminal.ShowWaiting(cmd.ErrOrStderr(), "searching")
	defer stopWaiting()
	progress := func(done, total int64) {
		stopWaiting()
		bar.SetTotal(done, total)
	}

	opts.selected = conversations{}
	finder := operate.CopyFinder{
		Region: region, Progress: progress, OnCall: opts.selected.add, OnAttempt: opts.addAttempt,
		OnConversation: func(name string) { opts.found.conversations[name] = true },
	}

	switch {
	case opts.call != "":
		erasure.Attachments, err = finder.AttachmentsOfCall(ctx, opts.call)
		if err != nil && !errors.Is(err, operate.ErrNotArchived) {
			return nil, err
		}
		if len(erasure.Attachments)+len(opts.found.proofs) == 0 {
			return nil, fmt.Errorf("nothing was erased, because the ledger has no call %q yet", opts.call)
		}
	case opts.narrowsSession():
		copies, err = finder.AttachmentsOfConversation(ctx, opts.session, opts.agent)
	default:
		copies, opts.known, err = finder.FindCopies(ctx, *erasure)
	}

	switch {
	case err == nil, errors.Is(err, operate.ErrSeveralAgents), backup.IsPruned(err):
		return copies, err
	case errors.Is(err, operate.ErrNotArchived):
		return copies, fmt.Errorf("%w. Other voters and older backups may still have them: use a voter that has "+
			"these entries, or start one with such a backup as --archive", err)
	default:
		return copies, fmt.Errorf("copies of the arguments may remain, because the search for them failed: %w\nTo "+
			"find them, run `bizra log` with read access on a voter that has a call index. Then run `bizra ledger "+
			"erase --call ID` for each call that still shows the arguments", err)
	}
}

// narrowsSession reports whether --agent only selects among the calls of --session.
func (opts *eraseOptions) narrowsSession() bool { return opts.session != "" && opts.agent != "" }

// mayRecordSession reports whether an order may have the value of --session. Every region stores that permanently, so
// it must not be the name of a conversation. count is nil if it is not known.
func (opts *eraseOptions) mayRecordSession(count *wire.AttachmentCount) bool {
	return opts.unknown || opts.isSessionKnown(count)
}

// isSessionKnown reports whether the value of --session is a session of the ledger. count may be nil.
func (opts *eraseOptions) isSessionKnown(count *wire.AttachmentCount) bool {
	return slices.Contains(opts.known, opts.session) || (count != nil && count.Attachments+count.Erased > 0)
}

// eraseConversation erases the attachments of the calls in the conversation that --session names.
func (opts *eraseOptions) eraseConversation(
	cmd *cobra.Command, region *client.Client, digests []string, incomplete error,
) error {
	isEmpty := len(digests)+len(opts.found.proofs) == 0
	if isEmpty && opts.narrowsSession() {
		return errors.Join(incomplete, fmt.Errorf("nothing was erased, because no attachments of agent %q were "+
			"found in %q: check both names with `bizra log show ID`", opts.agent, opts.session))
	}
	if isEmpty {
		return errors.Join(incomplete, fmt.Errorf("nothing was erased, because no attachments of a session or "+
			"conversation %q were found: check the name with `bizra log show ID`. To erase a ledger session from "+
			"backups and archives anyway, add --record-unknown", opts.session))
	}

	const preview = "This permanently erases %s of the calls in conversation %q from every voter,\n" +
		"and their texts from local logs. Attachments that do not belong to a call, such as memories, are not erased.%s"
	count := format.Count(len(digests), "attachment", "attachments")
	agreed, err := cli.Preview(cmd, opts.yes, "Erase them?", preview, count, opts.session, opts.selected)
	if !agreed {
		return err
	}
	return opts.submitOrders(cmd, region, opts.splitIntoOrders(digests), incomplete)
}

// splitIntoOrders divides attachments among as many erasures as they need. Each begins with the same names, as far as
// they fill half of it.
func (opts *eraseOptions) splitIntoOrders(digests []string, names ...string) (orders []operate.Erasure) {
	shared := names[:min(len(names), entry.ErasedAttachmentsMax/2)]
	digests = slices.Concat(names[len(shared):], digests)
	for some := range slices.Chunk(digests, entry.ErasedAttachmentsMax-len(shared)) {
		orders = append(orders, operate.Erasure{Attachments: slices.Concat(shared, some), Reason: opts.reason})
	}
	return orders
}

// submitOrders submits at least one order, and prints the result with the entry of the last. If the orders may leave
// attachments, incomplete says why, and submit returns it afterward.
func (opts *eraseOptions) submitOrders(
	cmd *cobra.Command, region *client.Client, orders []operate.Erasure, incomplete error,
) error {
	operator, err := opts.Operator(cmd, region)
	if err != nil {
		return err
	}

	operator.Accepted = nil // the result advises a backup once

	// While the user was at a prompt, an approver may have given a reason, or an approved call may have run.
	added, err := opts.findNewCopies(cmd, region, orders)
	result := &erasureResult{faults: cmp.Or(incomplete, err)}
	proofs, err := opts.found.listNames(cmd.Context(), region)
	if err != nil {
		return err
	}

	// Another operator signs the next order, so the next run's first order must be exactly that one.
	digests := slices.Concat(proofs, added)
	for len(orders) > 0 && len(orders[0].Attachments) > 0 {
		digests, orders = append(digests, orders[0].Attachments...), orders[1:]
	}

	// Earlier orders cover all these calls. One more lets the command check the result again.
	if len(digests)+len(orders) == 0 {
		if len(opts.found.proofs) == 0 {
			return cmp.Or(result.faults, errors.New("nothing was erased, because no call was found"))
		}
		digests = slices.Sorted(maps.Keys(opts.found.proofs))[:1]
	}

	conversations := slices.Sorted(maps.Keys(opts.found.conversations))
	for _, order := range slices.Concat(opts.splitIntoOrders(digests, conversations...), orders) {
		if result.Receipt, err = operator.Do(cmd.Context(), operate.Erase(order)); err != nil {
			return err
		}

		// Signatures from another operator are for one order. The next one starts a new round of signatures.
		operator.Signed = nil
	}

	if opts.agent != "" && !opts.narrowsSession() {
		opts.found.agents[opts.agent] = true
	}
	return opts.awaitErasure(cmd, region, result)
}

// countCovered returns what the erasure covers on one voter.
func (opts *eraseOptions) countCovered(
	ctx context.Context, region *client.Client, digests []string,
) (*wire.AttachmentCount, error) {
	if len(digests) == 0 && opts.call == "" {
		count, err := region.CountAttachments(ctx, nil, opts.session, opts.agent, opts.Token)
		if err != nil {
			return nil, err // the client returns an empty count, which would mean that there are no attachments
		}
		return count, nil
	}

	total := &wire.AttachmentCount{}
	for some := range slices.Chunk(slices.Compact(slices.Sorted(slices.Values(digests))), wire.CountedDigestsMax) {
		count, err := region.CountAttachments(ctx, some, "", "", opts.Token)
		if err != nil {
			return nil, err
		}

		if count.Attachments > 0 {
			total.First = min(cmp.Or(total.First, count.First), count.First)
			total.Last = max(total.Last, count.Last)
		}
		total.Attachments += count.Attachments
		total.Bytes += count.Bytes
		total.Erased += count.Erased
		total.Unknown = append(total.Unknown, count.Unknown...)
	}

	// The voter does not count the attachments in its archive.
	isKnown := func(digest string) bool { return slices.Contains(opts.known, digest) }
	total.Unknown = slices.DeleteFunc(total.Unknown, isKnown)
	return total, nil
}

// describeSelection names the attachments that the user has selected.
func (opts *eraseOptions) describeSelection(digests []string) string {
	switch {
	case opts.call != "":
		return fmt.Sprintf("all attachments of call %q, including its requests and other attempts,", opts.call)
	case opts.session != "":
		return fmt.Sprintf("all attachments of session %q", opts.session)
	case opts.agent != "":
		return fmt.Sprintf("all attachments of agent %q", opts.agent)
	default:
		return "the attachments with SHA-256 " + format.List(digests)
	}
}

// describeErasure describes the erasure. count is nil if it is not known.
func (opts *eraseOptions) describeErasure(digests []string, count *wire.AttachmentCount) string {
	lines := []string{"This permanently erases " + opts.describeSelection(digests) + " from every voter,\n" +
		"and the texts of their calls from local logs."}

	if count != nil && count.Attachments > 0 {
		where := fmt.Sprintf("entries %d to %d", count.First, count.Last)
		if count.First == count.Last {
			where = fmt.Sprintf("entry %d", count.First)
		}
		lines = append(lines, fmt.Sprintf("It covers %s (%s), in %s.",
			format.Count(count.Attachments, "attachment", "attachments"), format.Bytes(count.Bytes), where))
	}
	if count != nil && count.Erased > 0 {
		lines = append(lines, "Already erased: "+format.Count(count.Erased, "attachment", "attachments")+".")
	}
	if count != nil && count.Erased > 0 && len(digests) > 0 {
		lines = append(lines, "warning: copies of an erased attachment cannot be found by SHA-256. If `bizra log` "+
			"still shows its arguments in another call, use --call.")
	}
	if missed := opts.checkNotMistyped(count); missed != nil {
		lines = append(lines, "warning: "+missed.Error())
	}
	if opts.agent != "" {
		lines = append(lines, "This affects only agent "+opts.agent+", and includes its memories. Its owner may have "+
			"other agents: run `bizra agent list` to see them.")
	}
	if opts.call != "" || len(digests) > 0 {
		lines = append(lines, "The guard then no longer knows where the conversation's targets came from, so "+
			"its later calls may require approval.")
	}
	return strings.Join(lines, "\n")
}

// checkNotMistyped returns an error if the user has probably mistyped a name, which the region would accept.
func (opts *eraseOptions) checkNotMistyped(count *wire.AttachmentCount) error {
	switch {
	case count == nil:
		return nil
	case len(count.Unknown) > 0 && opts.call == "": // the request for a memory is not an attachment
		return fmt.Errorf("no attachment with SHA-256 %s found on the voter: check the digest with `bizra log show "+
			"--with-attachments`",
			terminal.Escape(format.List(count.Unknown)))
	case opts.session != "" && !opts.isSessionKnown(count):
		return fmt.Errorf("no attachments found on the voter for session %q: run `bizra log show ID` to see a call's "+
			"exact session ID and conversation", opts.session)
	default:
		return nil
	}
}
