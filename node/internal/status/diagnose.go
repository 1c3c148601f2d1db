package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

const (
	voterBehindMax = 10 * time.Second
	writeSlow      = 250 * time.Millisecond // from here on, a leader looks for a voter with a faster disk
	votersAdvised  = 3                      // the fewest of which one may fail
)

// Diagnose returns what needs attention in a node's status, the most severe first.
func Diagnose(status *wire.Status, now time.Time) []wire.Finding {
	diag := &diagnosis{Status: status, now: now}
	if diag.Removed {
		diag.add(codeRemoved, wire.SeverityFault, diag.Node+" is no longer a voter of region "+diag.Region,
			"An operator removed it, and it receives no more records.",
			"Stop it, and destroy its disk, which has the region’s keys.")
		return diag.found
	}

	// Findings of the same severity stay in this order, which has causes before their effects.
	for _, check := range []func(){
		diag.checkEvidence,
		diag.checkTwins,
		diag.checkReadiness,
		diag.checkRecovery,
		diag.checkDisk,
		diag.checkHorizon,
		diag.checkRetention,
		diag.checkArchiveStart,
		diag.checkDuties,
		diag.checkUpkeep,
		diag.checkVoters,
		diag.checkClocks,
		diag.checkSlowVoters,
		diag.checkFederation,
		diag.checkSetAside,
		diag.checkRecords,
		diag.checkKnowledge,
		diag.checkReadReplicas,
		diag.checkSameRetention,
		diag.checkSameVersion,
	} {
		check()
	}

	slices.SortStableFunc(diag.found, func(a, b wire.Finding) int { return b.Severity.Compare(a.Severity) })
	return diag.found
}

// diagnosis collects the findings of one status.
type diagnosis struct {
	*wire.Status
	now   time.Time
	found []wire.Finding
}

func (d *diagnosis) add(code string, severity wire.Severity, text, detail, advice string) {
	d.found = append(d.found, wire.Finding{
		Code: code, Severity: severity, Subject: "region", Text: text, Detail: detail, Advice: advice,
	})
}

// guess adds a finding whose cause may also be the network.
func (d *diagnosis) guess(code string, severity wire.Severity, text, detail, advice string) {
	d.add(code, severity, text, detail, advice)
	d.found[len(d.found)-1].Inconclusive = true
}

// checkTheVoters is the advice for a read replica that gets nothing from its region.
const checkTheVoters = "If this lasts, run `bizra status` on a voter, and start the voters that are down."

// checkReadiness says why the node cannot serve.
func (d *diagnosis) checkReadiness() {
	leaderless := d.Role == wire.RoleVoter && d.Raft.Leader == ""
	reason := format.Capitalize(strings.TrimSuffix(d.Reason, ".")) + "."

	switch {
	case d.ReasonCode == codeEntriesLost:
		d.add(codeEntriesLost, wire.SeverityFault, "Region "+d.Region+" has lost attested entries",
			"Its ledger does not contain one of its own certificates, so its voters run from older copies of their "+
				"disks. It accepts no proofs and signs nothing.",
			"Stop all voters, and run `bizra region recover --data-dir DIR` on one of them. "+
				"If a voter has stopped because the region lacks its entries, choose that one.")
	case d.ReasonCode == codeDirMissing:
		d.add(codeDirMissing, wire.SeverityFault, "The data directory of "+d.Node+" is gone",
			"It was deleted, moved or unmounted while the node ran.",
			"Stop the node. If the data is lost, replace it: a voter with `bizra invite voter --replace "+d.Node+"`.")
	case leaderless && d.majorityAnswers():
		d.guess("leader-unheard", wire.SeverityFault, d.Node+" hears no leader",
			"Most voters run, so the region may work without it. "+reason,
			"Wait for an election. If this lasts, check its link to the leader.")
	case leaderless:
		d.guess(codeNoLeader, wire.SeverityFault, "No voter leads region "+d.Region,
			"So it seems to "+d.Node+". The region records nothing unless most of its voters reach each other. "+
				"Agents are still guarded, and their records wait. "+reason,
			"Start the voters that are down. "+describe.IfMoved(d.Node))
	case d.ReasonCode == codeAwaitsReopening:
		d.add(codeAwaitsReopening, wire.SeverityFault, d.Node+" waits until region "+d.Region+" is reopened",
			"The region was recovered, and serves only operators.",
			"Keep it running. It continues by itself after an operator has run `bizra region reopen`.")
	case d.ReasonCode == codeForked:
		d.add(codeForked, wire.SeverityFault, "The ledger of "+d.Node+" has forked from that of region "+d.Region,
			"It has attested entries that the region has lost. It keeps them, because this may be their last copy, "+
				"and receives no new ones.",
			"Keep its data directory, and tell the region’s operators. If they have recovered the region without "+
				"these entries, stop this node, move its directory `follow` elsewhere, and start it again.")
	case d.ReasonCode == codeAccessRefused:
		d.add(codeAccessRefused, wire.SeverityFault, d.Node+" has no access", reason,
			"Stop it. If it should go on, run `bizra invite member`, and start a new node with that line.")
	case d.ReasonCode == codeOutOfDate:
		d.guess(codeOutOfDate, wire.SeverityFault, d.Node+" is not ready", reason, checkTheVoters)
	case d.ReasonCode == codeNotFollowing:
		d.guess(codeNotFollowing, wire.SeverityFault, d.Node+" is not ready", reason,
			checkTheVoters+" "+describe.IfMoved(d.Node))
	case d.ReasonCode == codeCatchingUp || d.ReasonCode == codeSyncing || d.ReasonCode == codeLedgerEmpty:
		// Every node passes through these when it starts, so nobody has to act. But it cannot judge its region yet.
		d.guess(d.ReasonCode, wire.SeverityUnknown, d.Node+" is not ready yet", reason,
			"It continues by itself. If it makes no progress, see its log.")
	case !d.Ready:
		d.guess(d.ReasonCode, wire.SeverityFault, d.Node+" is not ready", reason,
			"Wait a moment. If this lasts, see its log.")
	}
}

// checkDuties finds what keeps the node from signing, anchoring, or following the next rules.
func (d *diagnosis) checkDuties() {
	// No other leader and no key helps a region that is in evidence, awaits readmission or was replaced. Other checks
	// report those.
	noKeyHelps := d.Attestation.Evidence || d.awaitsReadmission() || d.Document.EndedBy > 0
	if why := d.Attestation.Unsigned; why != "" && !noKeyHelps {
		d.add("cannot-sign", wire.SeverityWarning, d.Node+" cannot sign for region "+d.Region,
			"Records are kept, but other regions attest them late while this node leads: "+why+".",
			"Make the key available, or let another voter lead: bizra region transfer-leader.")
	}
	if p := d.Parent; p != nil && p.Error != "" {
		d.add("cannot-anchor", wire.SeverityWarning, "Region "+d.Region+" cannot anchor in its parent",
			"It goes on, but new entries do not reach the root: "+strings.TrimSuffix(p.Error, ".")+".",
			"If this lasts, ask the parent’s operators.")
	}
	if d.StateVersion.Newer > 0 {
		d.add("old-version", wire.SeverityNotice, d.Node+" has an old version of bizra",
			"Other nodes know newer rules. It stops when these come into force.",
			"Install the version that the others have.")
	}
}

// checkUpkeep finds problems of the node's configuration, and what expires soon.
func (d *diagnosis) checkUpkeep() {
	if d.ReloadFailed {
		d.add("reload-failed", wire.SeverityFault, d.Node+" could not reload its configuration",
			"Tokens, readers and rules that you deleted have ended, but other changes may not be in force.",
			"See its log, correct the mistake, and reload or restart it.")
	}
	if d.IndexFailed {
		d.add("index-failed", wire.SeverityWarning, d.Node+" could not open its call index",
			"The ledger is not affected, but this node cannot list, search or export calls.",
			"Its log has the cause. Correct that, and restart it.")
	}
	if d.WordsOnly {
		d.add("embeddings-fail", wire.SeverityNotice, "The embedding endpoint of "+d.Node+" fails",
			"Memories are found by their words alone.", "Start the endpoint. The node’s log has its error.")
	}

	renew := map[string]string{
		wire.ExpiresCertificate: "Replace the file in its option tls-cert. The node uses the new one at once.",
		wire.ExpiresInvitation:  "Run `bizra invite member`, and start a new node with the line that it prints.",
	}
	for _, e := range d.Expiries {
		at, err := time.Parse(time.RFC3339, e.At)
		what := "The " + e.What + " of " + d.Node
		date := at.Format("2006-01-02 15:04 MST")
		switch left := at.Sub(d.now); {
		case err != nil || left >= wire.ExpiryWarningPeriod:
		case left <= 0:
			d.add("expired", wire.SeverityFault, what+" expired on "+date, "Others refuse it.", renew[e.What])
		case left < 24*time.Hour:
			d.add("expires", wire.SeverityWarning, what+" expires on "+date, "Others refuse it then.", renew[e.What])
		default:
			d.add("expires", wire.SeverityNotice, what+" expires on "+date, "Others refuse it then.", renew[e.What])
		}
	}
}

// checkTwins finds the nodes that run twice, and other generations of the region.
func (d *diagnosis) checkTwins() {
	for _, t := range d.Twins {
		where := ", at " + t.First + " and at " + t.Second + " (last seen " + t.Seen + ")"
		if t.Kind == wire.TwinRegion {
			d.add("twin-region", wire.SeverityFault, "Region "+d.Region+" runs twice"+where,
				"One of the two was recovered or restored. Both take records, and neither gets those of the other.",
				"Stop the one that should not run. Practice a restore only where the region cannot be reached.")
			continue
		}

		d.add("twin-node", wire.SeverityFault, "Two processes have the key of "+t.Name+where,
			"One of them runs from a copy of its home. The voters tell the second one to stop, "+
				"because it started later.",
			"Stop the copy and delete its home. If nobody made a copy, the key is stolen: "+
				"replace the voter, or revoke the member.")
	}
}

// checkVoters finds the voters that are missing or silent.
func (d *diagnosis) checkVoters() {
	var silent []string
	voters := 0
	for _, v := range d.Voters {
		if v.Suffrage != wire.RoleVoter {
			d.checkFutureVoter(&v)
			continue
		}

		voters++
		if v.Silent {
			silent = append(silent, v.Name)
		}
	}

	// A workstation and `bizra dev` listen only on loopback, where more voters would fail together.
	if voters > 0 && voters < votersAdvised && slices.ContainsFunc(d.Addresses, leavesTheMachine) {
		d.add("few-voters", wire.SeverityNotice,
			"Region "+d.Region+" has only "+format.Count(voters, "voter", "voters")+", so none may fail",
			"If a voter stops, the region records nothing.",
			fmt.Sprintf("Run `bizra invite voter --uses %d`.", votersAdvised-voters))
	}

	// Without a leader, checkReadiness has named the voters that are missing.
	if len(silent) == 0 || d.Role == wire.RoleVoter && d.Raft.Leader == "" {
		return
	}

	severity := d.severityOfLoss()
	detail := fmt.Sprintf("Region %s continues with %d of %d voters.", d.Region, voters-len(silent), voters)
	switch {
	case voters-len(silent) <= voters/2:
		detail = fmt.Sprintf("Region %s records nothing with %d of %d voters.", d.Region, voters-len(silent), voters)
	case severity == wire.SeverityFault:
		detail += " If one more stops, it records nothing."
	}

	names := strings.Join(silent, " and ")
	do, them := "does", "it"
	if len(silent) > 1 {
		do, them = "do", "them"
	}
	d.guess("voter-silent", severity, names+" "+do+" not answer", detail, "Start "+names+" again, or replace "+them+".")
}

// checkFutureVoter reports a voter that does not vote yet, if it is down or cannot be added. It outlives the operator
// who added it, so a thief can keep it stopped until after the removal of the stolen key.
func (d *diagnosis) checkFutureVoter(v *wire.VoterStatus) {
	// Only the leader has a detail. One about a node in Raft's configuration may just be its progress.
	isStuck := v.Suffrage == wire.SuffrageAwaited && v.Detail != ""
	if !v.Silent && !isStuck {
		return
	}

	keys := "As soon as it runs, it gets the region’s keys and a vote."
	if v.Suffrage != wire.SuffrageAwaited {
		keys = "It has the region’s keys, and gets a vote as soon as it has caught up."
	}
	d.add("voter-awaited", wire.SeverityWarning, v.Name+" is not a voter yet",
		"The region waits for it: "+cmp.Or(v.Detail, "it does not respond")+". "+keys,
		"Start it if it is yours. Otherwise run `bizra access revoke "+v.Name+"`.")
}

// checkClocks finds the wrong clocks, and what an earlier one has left behind.
func (d *diagnosis) checkClocks() {
	if ahead := time.Duration(d.Ledger.AheadMillis) * time.Millisecond; ahead > 0 {
		until := d.Ledger.AheadUntil.Time().Format("2006-01-02 15:04 MST")
		d.add("log-time-ahead", wire.SeverityNotice, "Log time is "+format.Duration(ahead)+" ahead, until "+until,
			"The region’s clock was set back. Log time runs at half speed, so mutes and quotas last twice as long.",
			"Check that the clocks are right now. Programs find the time of day in a receipt’s clock_time.")
	}

	const synchronize = "Synchronize the nodes’ clocks, for example with chrony."

	// All other clocks look wrong to a node whose own is.
	if off := time.Duration(d.ClockMillis) * time.Millisecond; off.Abs() > wire.ClockSkewMax {
		d.add("clock-skew", wire.SeverityWarning, "The clock of "+d.Node+" is wrong",
			"It is "+offset(off)+" compared with the voters that it reaches.", synchronize)
		return
	}

	for _, v := range d.Voters {
		if off := time.Duration(v.ClockMillis) * time.Millisecond; off.Abs() > wire.ClockSkewMax {
			d.add("clock-skew", wire.SeverityWarning, "The clock of "+v.Name+" is wrong",
				"It is "+offset(off)+" compared with that of "+d.Node+". Records carry the leader’s time.",
				synchronize)
		}
	}
}

// checkSlowVoters finds the voters that respond, but would hold the region up if it needed them.
func (d *diagnosis) checkSlowVoters() {
	for _, v := range d.Voters {
		write := time.Duration(v.WriteMillis) * time.Millisecond
		switch {
		case write >= writeSlow:
			d.add("disk-slow", wire.SeverityWarning, "The disk of "+v.Name+" is slow",
				fmt.Sprintf("A write takes %v. Records wait for it whenever the region needs this voter.", write),
				"Find out what else uses that disk, or give it a faster one.")
		case d.isBehind(&v):
			behind := time.Duration(v.BehindMillis) * time.Millisecond
			lacks := format.Count(d.Ledger.Size-v.Entries, "entry", "entries")
			d.add("voter-behind", d.severityOfLoss(), v.Name+" is "+lacks+" behind",
				"The oldest is from "+format.Duration(behind)+" ago. Until it has them, it cannot stand in for "+
					"another voter.",
				"Stop no other voter. If the number does not shrink within two minutes, its link is too slow or "+
					"broken: run `bizra doctor` on it.")
		}
	}
}

// majorityAnswers reports whether this voter and those that answer it could elect a leader.
func (d *diagnosis) majorityAnswers() bool {
	var voters, others int
	for _, v := range d.Voters {
		if v.Suffrage != wire.RoleVoter {
			continue
		}

		voters++
		if v.NodeKey != d.NodeKey && v.Term > 0 && !v.Silent {
			others++
		}
	}
	return others > 0 && others+1 > voters/2
}

func (d *diagnosis) isBehind(v *wire.VoterStatus) bool {
	// This node has measured the age with its own clock, which may be wrong.
	return v.Entries < d.Ledger.Size && v.BehindMillis-max(0, d.ClockMillis) > voterBehindMax.Milliseconds()
}

// severityOfLoss returns a fault if the region would stop without one of the voters that keep up.
func (d *diagnosis) severityOfLoss() wire.Severity {
	var voters, lost int
	for _, v := range d.Voters {
		if v.Suffrage != wire.RoleVoter {
			continue
		}

		voters++
		if v.Silent || d.isBehind(&v) {
			lost++
		}
	}

	// The region needs a majority, so it can lose fewer than half of its voters.
	if lost > 0 && lost >= (voters-1)/2 {
		return wire.SeverityFault
	}
	return wire.SeverityWarning
}

func offset(d time.Duration) string {
	if d < 0 {
		return format.Duration(-d) + " slow"
	}
	return format.Duration(d) + " fast"
}

// leavesTheMachine reports whether a multiaddr is not one of the loopback interface.
func leavesTheMachine(address string) bool {
	return !strings.HasPrefix(address, "/ip4/127.") && !strings.HasPrefix(address, "/ip6/::1/")
}
