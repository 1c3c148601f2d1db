package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/outcome"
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
			"An operator removed it, so it no longer receives ledger entries.",
			"It stops by itself once the other voters confirm that they no longer need its vote. Then destroy its "+
				"disk, which contains the region’s keys.")
		return diag.found
	}

	// Findings of the same severity stay in this order, which has causes before their effects.
	for _, check := range []func(){
		diag.checkEvidence,
		diag.checkTwins,
		diag.checkReadiness,
		diag.checkRecovery,
		diag.checkDisks,
		diag.checkAttachments,
		diag.checkKeptTexts,
		diag.checkStates,
		diag.checkHorizon,
		diag.checkRetention,
		diag.checkArchive,
		diag.checkArchiveStart,
		diag.checkDuties,
		diag.checkUpkeep,
		diag.checkVoters,
		diag.checkRemovals,
		diag.checkClocks,
		diag.checkSlowVoters,
		diag.checkFederation,
		diag.checkSetAside,
		diag.checkRecords,
		diag.checkDenials,
		diag.checkPolicy,
		diag.checkUnknownStatus,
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

// addUncertain adds a finding whose cause may also be the network.
func (d *diagnosis) addUncertain(code string, severity wire.Severity, text, detail, advice string) {
	d.add(code, severity, text, detail, advice)
	d.found[len(d.found)-1].Inconclusive = true
}

// checkTheVoters is the advice for a read replica that gets nothing from its region.
const checkTheVoters = "If the problem persists, run `bizra status` on a voter and start any voters that are down."

// checkReadiness says why the node cannot serve.
func (d *diagnosis) checkReadiness() {
	leaderless := d.Role == wire.RoleVoter && d.Raft.Leader == ""
	reason := format.Capitalize(strings.TrimSuffix(d.Reason, ".")) + "."

	switch {
	case d.ReasonCode == codeEntriesLost:
		d.add(codeEntriesLost, wire.SeverityFault, "Region "+d.Region+" has lost attested entries",
			"The ledger does not match one of its own certificates, which means that the voters are running from old "+
				"copies of their disks. The region is not accepting proofs or signing anything.",
			"Stop all voters and run `bizra region recover --data-dir DIR` on one of them. "+
				"If a voter stopped because the region is missing its entries, choose that voter.")
	case d.ReasonCode == codeDirMissing:
		d.add(codeDirMissing, wire.SeverityFault, "The data directory of "+d.Node+" is gone",
			"It was deleted, moved or unmounted while the node was running.",
			"Stop the node. If the data is lost, replace the node. For a voter, run `bizra invite "+
				"voter --replace "+d.Node+"`.")
	case leaderless && d.hasResponsiveMajority():
		d.addUncertain("leader-unreachable", wire.SeverityFault, d.Node+" cannot reach a leader",
			"A majority of voters are running, so the region may be working without this node. "+reason,
			"Wait for an election. If the problem persists, check the node’s connection to the leader.")
	case leaderless:
		d.addUncertain(codeNoLeader, wire.SeverityFault, "Region "+d.Region+" has no leader",
			"This is the view from "+d.Node+". The region cannot commit proofs unless a majority of voters can "+
				"reach each other. Agents are still guarded, and their records are queued. "+reason,
			"Start the voters that are down. "+describe.MovedVotersAdvice(d.Node))
	case d.ReasonCode == codeAwaitsReopening:
		d.add(codeAwaitsReopening, wire.SeverityFault, d.Node+" is waiting for region "+d.Region+" to be reopened",
			"The region was recovered and is serving only operators.",
			"Keep the node running. It resumes automatically after an operator runs `bizra region reopen`.")
	case d.ReasonCode == codeForked:
		d.add(codeForked, wire.SeverityFault, "The ledger of "+d.Node+" has forked from region "+d.Region,
			"The node has attested entries that the region has lost. It retains them because this may be "+
				"the last copy, and it is not receiving new entries.",
			"Keep the data directory and notify the region’s operators. If they recovered the region without "+
				"these entries, stop this node, move its `follow` directory elsewhere, and restart it.")
	case d.ReasonCode == codeAccessRefused:
		d.add(codeAccessRefused, wire.SeverityFault, d.Node+" has no access", reason,
			"Stop the node. To replace it, run `bizra invite read-replica` and start a new node with that code.")
	case d.ReasonCode == codeOutOfDate:
		d.addUncertain(codeOutOfDate, wire.SeverityFault, d.Node+" is not ready", reason, checkTheVoters)
	case d.ReasonCode == codeNotFollowing:
		d.addUncertain(codeNotFollowing, wire.SeverityFault, d.Node+" is not ready", reason,
			checkTheVoters+" "+describe.MovedVotersAdvice(d.Node))
	case d.ReasonCode == codeCatchingUp || d.ReasonCode == codeSyncing || d.ReasonCode == codeLedgerEmpty:
		// Every node passes through these when it starts, so nobody has to act. But it cannot diagnose its region yet.
		d.addUncertain(d.ReasonCode, wire.SeverityUnknown, d.Node+" is not ready yet", reason,
			"No action is needed. If the node makes no progress, check its log.")
	case !d.Ready:
		d.addUncertain(d.ReasonCode, wire.SeverityFault, d.Node+" is not ready", reason,
			"Wait a moment. If the problem persists, check the node’s log.")
	}
}

// checkDuties finds what keeps the node from signing, anchoring, or following the next rules.
func (d *diagnosis) checkDuties() {
	// No other leader and no key helps a region that is in evidence, awaits readmission or was replaced. Other checks
	// report those.
	noKeyHelps := d.Attestation.Evidence || d.awaitsReadmission() || d.Document.EndedBy > 0
	if why := d.Attestation.Unsigned; why != "" && !noKeyHelps {
		advice := "Make the key available."
		if len(d.Voters) > 1 {
			advice = "Make the key available, or run `bizra region transfer-leader VOTER` to make another voter " +
				"the leader."
		}
		d.add("cannot-sign", wire.SeverityWarning, d.Node+" cannot sign for region "+d.Region,
			"Proofs are still committed, but attestation is delayed while this node is the leader: "+why+".", advice)
	}
	if p := d.Parent; p != nil && p.Error != "" {
		d.add("cannot-anchor", wire.SeverityWarning, "Region "+d.Region+" cannot anchor in its parent",
			"The region is still running, but new entries are not reaching the root: "+strings.TrimSuffix(p.Error,
				".")+".",
			"If the problem persists, contact the parent’s operators.")
	}
	if d.StateVersion.Newer > 0 {
		d.add("old-version", wire.SeverityNotice, d.Node+" is running an old version of bizra",
			"Other nodes support a newer state version. This node will stop when that version becomes active.",
			"Upgrade it to the version that the other nodes are running.")
	}
	if waitsFor := d.StateVersion.WaitsFor; len(waitsFor) > 0 {
		d.add("upgrade-unfinished", wire.SeverityNotice, "Region "+d.Region+" cannot activate the next state version",
			"It is waiting for "+formatNames(waitsFor)+" to run a release that supports it.",
			"Upgrade them, or ask their operators to. Start or replace any that are down.")
	}
}

// checkUpkeep finds problems of the node's configuration, and what expires soon.
func (d *diagnosis) checkUpkeep() {
	if d.ReloadFailed {
		d.add("reload-failed", wire.SeverityFault, d.Node+" could not reload its configuration",
			"Any tokens, readers and rules that you deleted were revoked, but other changes may not have been applied.",
			"Check the node’s log, fix the error, and reload or restart the node.")
	}
	if key := d.LimitKey; key != nil && key.Lost {
		d.add("limit-key-lost", wire.SeverityFault, d.Node+" has lost the key of the limits",
			"While it leads, every call exceeds the limits with `each`.",
			"Unless another voter has the key, "+outcome.RestartLimitsAdvice(key.Digest)+".")
	}
	if d.IndexFailed {
		d.add("index-failed", wire.SeverityWarning, d.Node+" could not open its call index",
			"The ledger is not affected, but this node cannot list, search or export calls.",
			"Check the node’s log for the cause, fix it, and restart the node.")
	}
	if d.PortPressure != "" {
		d.add("port-pressure", wire.SeverityWarning, "The peer port of "+d.Node+" is under pressure",
			"The node has refused many connections or streams in the last minute. The fullest address is "+
				d.PortPressure+". Either many clients share that address, or it is flooding the port.",
			"If those are your clients, they retry; spread them over more addresses if this lasts. Otherwise, block "+
				"the address in your firewall. See docs/cluster/runbooks.md#the-peer-port-is-under-pressure.")
	}
	if d.KeywordSearchOnly {
		d.add("embeddings-fail", wire.SeverityNotice, "The embedding endpoint of "+d.Node+" is failing",
			"Memory search has fallen back to keyword matching.", "Start the endpoint. Check the node’s log "+
				"for the error.")
	}

	renew := map[string]string{
		wire.ExpiresCertificate: "Replace the file that --tls-cert points to. The node picks up the new " +
			"certificate immediately.",
		wire.ExpiresInvitation: "Run `bizra invite read-replica` and start a new node with the invitation code.",
	}
	for _, e := range d.Expiries {
		at, err := time.Parse(time.RFC3339, e.At)
		what := "The " + e.What + " of " + d.Node
		date := at.Format("2006-01-02 15:04 MST")
		switch left := at.Sub(d.now); {
		case err != nil || left >= wire.ExpiryWarningPeriod:
		case left <= 0:
			d.add("expired", wire.SeverityFault, what+" expired on "+date, "It is no longer accepted.", renew[e.What])
		case left < 24*time.Hour:
			d.add("expires", wire.SeverityWarning, what+" expires on "+date, "It will not be accepted after that.",
				renew[e.What])
		default:
			d.add("expires", wire.SeverityNotice, what+" expires on "+date, "It will not be accepted after that.",
				renew[e.What])
		}
	}
}

// checkTwins finds the nodes that run twice, and other generations of the region.
func (d *diagnosis) checkTwins() {
	for _, t := range d.Duplicates {
		where := ", at " + t.First + " and at " + t.Second + " (last seen " + t.Seen + ")"
		if t.Kind == wire.DuplicateRegion {
			d.add("duplicate-region", wire.SeverityFault, "Region "+d.Region+" is running twice"+where,
				"One of the two copies was recovered or restored. Both are accepting proofs, and neither "+
					"receives the other’s.",
				"Stop the copy that should not be running. Run restore drills only where the live region "+
					"is unreachable.")
			continue
		}

		d.add("duplicate-node", wire.SeverityFault, "Two processes are using the key of "+t.Name+where,
			"One of them is running from a copy of the data directory. The voters tell the second process to stop "+
				"because it started later.",
			"Stop the copy and move its data directory elsewhere. If no one made a copy, the key has been stolen: "+
				"replace the voter or revoke the read replica.")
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
	if voters > 0 && voters < votersAdvised && slices.ContainsFunc(d.Addresses, isNonLoopback) {
		advice := fmt.Sprintf("Run `bizra invite voter --uses %d`.", votersAdvised-voters)
		if d.Recovery != nil && d.Recovery.OperatorsOnly {
			advice = "New voters can join only after `bizra region reopen`. " + advice
		}
		d.add("few-voters", wire.SeverityNotice,
			"Region "+d.Region+" has only "+format.Count(voters, "voter", "voters")+", so it cannot tolerate a failure",
			"If a voter stops, the region cannot commit proofs.", advice)
	}

	// Without a leader, checkReadiness has named the voters that are missing.
	if len(silent) == 0 || d.Role == wire.RoleVoter && d.Raft.Leader == "" {
		return
	}

	severity := d.severityOfLoss()
	detail := fmt.Sprintf("Region %s is running with %d of %d voters.", d.Region, voters-len(silent), voters)
	switch {
	case voters-len(silent) <= voters/2:
		detail = fmt.Sprintf("Region %s cannot commit proofs with only %d of %d voters.", d.Region, voters-len(silent),
			voters)
	case severity == wire.SeverityFault:
		detail += " If one more stops, it cannot commit proofs."
	}

	names := strings.Join(silent, " and ")
	verb, them := "is", "it"
	if len(silent) > 1 {
		verb, them = "are", "them"
	}
	d.addUncertain("voter-silent", severity, names+" "+verb+" not responding", detail,
		"Start "+names+" or replace "+them+".")
}

// checkRemovals finds the removed voters that Raft cannot drop yet.
func (d *diagnosis) checkRemovals() {
	for _, v := range d.Voters {
		if !v.Leaving || v.Suffrage != wire.RoleVoter {
			continue
		}

		// Only the leader has a detail.
		reason := cmp.Or(v.Detail, "the region drops it only when a quorum of the remaining voters is running")
		d.add("removal-waits", wire.SeverityWarning, "The removal of "+v.Name+" is waiting for a quorum",
			"It still votes and receives entries, because "+reason+".",
			"Start or replace the voters that are down or awaited. Keep "+v.Name+" running until then, because "+
				"the region may need its vote.")
	}
}

// checkFutureVoter reports a voter that does not vote yet, if it is down or cannot be added. It outlives the operator
// who added it, so a thief can keep it stopped until after the removal of the stolen key.
func (d *diagnosis) checkFutureVoter(v *wire.VoterStatus) {
	// Only the leader has a detail. One about a node in Raft's configuration may just be its progress.
	isStuck := v.Suffrage == wire.SuffrageAwaited && v.Detail != ""
	if !v.Silent && !isStuck {
		return
	}

	keys := "It will receive the region’s keys and become a voter as soon as it starts."
	if v.Suffrage != wire.SuffrageAwaited {
		keys = "It has the region’s keys and will become a voter as soon as it catches up."
	}
	d.add("voter-awaited", wire.SeverityWarning, v.Name+" is not a voter yet",
		"The region is waiting for it: "+cmp.Or(v.Detail, "it is not responding")+". "+keys,
		"If the node is yours, start it. Otherwise, run `bizra access revoke "+v.Name+"`.")
}

// checkClocks finds the wrong clocks, and what an earlier one has left behind.
func (d *diagnosis) checkClocks() {
	if ahead := time.Duration(d.Ledger.AheadMillis) * time.Millisecond; ahead > 0 {
		until := d.Ledger.AheadUntil.Time().Format("2006-01-02 15:04 MST")
		d.add("log-time-ahead", wire.SeverityNotice, "Log time is "+format.Duration(ahead)+" ahead, until "+until,
			"The region’s clock was set back. Log time is running at half speed, so mutes and quotas last "+
				"twice as long.",
			"Check that the clocks are now correct. Clients can read the wall-clock time from a receipt’s "+
				"clock_time field.")
	}

	const synchronize = "Synchronize the nodes’ clocks, for example with chrony."

	// All other clocks look wrong to a node whose own is.
	if off := time.Duration(d.ClockMillis) * time.Millisecond; off.Abs() > wire.ClockSkewMax {
		d.add("clock-skew", wire.SeverityWarning, "The clock of "+d.Node+" is wrong",
			"It is "+formatOffset(off)+" compared with the voters that it can reach.", synchronize)
		return
	}

	for _, v := range d.Voters {
		if off := time.Duration(v.ClockMillis) * time.Millisecond; off.Abs() > wire.ClockSkewMax {
			d.add("clock-skew", wire.SeverityWarning, "The clock of "+v.Name+" is wrong",
				"It is "+formatOffset(off)+" compared with "+d.Node+". Ledger entries use the leader’s time.",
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
				fmt.Sprintf("A write takes %v. This delays commits whenever the region needs this voter "+
					"for a majority.", write),
				"Check what else is using the disk, or move the node to a faster one.")
		case d.isBehind(&v):
			behind := time.Duration(v.BehindMillis) * time.Millisecond
			lacks := format.Count(d.Ledger.Size-v.Entries, "entry", "entries")
			d.add("voter-behind", d.severityOfLoss(), v.Name+" is "+lacks+" behind",
				"The oldest missing entry is from "+format.Duration(behind)+" ago. Until this voter catches up, "+
					"it cannot stand in for another voter.",
				"Do not stop any other voter. If the lag does not shrink within two minutes, the connection "+
					"is too slow or broken: run `bizra doctor` on it.")
		}
	}
}

// hasResponsiveMajority reports whether this voter and those that respond to it could elect a leader.
func (d *diagnosis) hasResponsiveMajority() bool {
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

func formatOffset(d time.Duration) string {
	if d < 0 {
		return format.Duration(-d) + " slow"
	}
	return format.Duration(d) + " fast"
}

// isNonLoopback reports whether a multiaddr is not one of the loopback interface.
func isNonLoopback(address string) bool {
	return !strings.HasPrefix(address, "/ip4/127.") && !strings.HasPrefix(address, "/ip6/::1/")
}
