package status

import (
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// attestationStalled is the age of the oldest unattested checkpoint at which the warning becomes a fault. An election
// in another region takes less.
const attestationStalled = 3 * wire.AttestationDelayMax

const evidenceRunbook = "docs/cluster/backup.md#a-region-signed-conflicting-statements"

// checkEvidence finds out whether this region is proven to have signed contradicting statements.
func (d *diagnosis) checkEvidence() {
	if d.Attestation.Evidence {
		d.add("region-convicted", wire.SeverityFault,
			"Region "+d.Region+" is in EVIDENCE: it signed two conflicting statements",
			"Other regions will not attest its proofs until it is readmitted with new keys. "+
				"Either a voter was started from an old copy of its disk, or someone else has the region’s keys.",
			"Determine the cause and notify the other operators. Then follow the runbook, which uses "+
				"`bizra region recover`: "+evidenceRunbook+".")
	}
}

// checkFederation finds problems of attestation, and of other regions.
func (d *diagnosis) checkFederation() {
	// Each of the first two problems concerns all other regions at once, so they are not listed one by one.
	if d.Document.EndedBy > 0 {
		d.add("region-ended", wire.SeverityFault,
			"Region "+d.Region+" is no longer part of the federation",
			"The other regions have removed or replaced it and no longer attest its calls.",
			"Contact their operators. If the region was recovered elsewhere, stop this node and use the new nodes.")
		return
	}

	if len(d.Regions) > 0 && !slices.ContainsFunc(d.Regions, func(r wire.RegionStatus) bool { return !r.Denied }) {
		if d.awaitsReadmission() {
			return // checkRecovery reports that
		}

		d.add("regions-refuse", wire.SeverityFault,
			"All other regions are rejecting "+d.Node,
			"Region "+d.Region+" was probably recovered elsewhere and readmitted. It may also have been removed, "+
				"or the other regions may not recognize this node yet. Its calls are recorded but not attested.",
			"Ask their operators whether `bizra federation show` on their nodes lists region "+d.Region+". If it was "+
				"recovered elsewhere, stop this node and keep its disk: its new proofs will never be attested.")
		return
	}

	named := d.checkAttestation()
	for i := range d.Regions {
		other := &d.Regions[i]
		inConflict := d.checkConflict(other)
		isReported := slices.Contains(named, other.Region) && (other.Silent || other.NotSigning || d.isIsolated())
		if !inConflict && !isReported {
			d.checkContact(other)
		}
	}
	d.checkUnknownRegions()
}

// checkAttestation is the one finding for a region that gets no certificates. Its severity grows with the age of the
// oldest unattested checkpoint, and is a fault at once if too few regions are left. It returns the regions that it
// names.
func (d *diagnosis) checkAttestation() (named []string) {
	// With no signature of this region, the others have nothing to cosign. Other checks report that.
	if d.Attestation.Evidence || d.Attestation.Unsigned != "" {
		return nil
	}
	if signing, _ := d.Signing(); signing > d.Attestation.Needed {
		return nil
	}

	age := time.Duration(d.Attestation.WaitingMillis) * time.Millisecond
	missing := d.MissingRegions()
	detail, advice := d.describeMissing(missing)
	if d.Attestation.IsLate() {
		detail = "The oldest unattested checkpoint is " + format.Duration(age) + " old. " + detail
	}
	detail += " Committed proofs are attested once enough regions sign again."

	// A backup ends at the latest certificate.
	if uncertified := d.Ledger.Size - d.Attestation.Attested; uncertified > 0 {
		detail += " Until then, " + format.Count(uncertified, "entry", "entries") + " cannot be backed up."
	}

	// Without the late votes, the count shows whether the other causes alone leave too few regions.
	onTime := *d.Status
	onTime.Attestation.WaitingMillis = 0
	couldSign, _ := onTime.Signing()

	if age < attestationStalled && couldSign > d.Attestation.Needed {
		d.add("not-attested", wire.SeverityWarning, "Attestation of region "+d.Region+" is delayed", detail, advice)
	} else {
		advice += " If regions are permanently lost, see docs/cluster/federation.md#too-many-regions-cannot-vote."
		d.add("not-attested", wire.SeverityFault, "New proofs in region "+d.Region+" are not being attested", detail,
			advice)
	}
	return missing
}

// describeMissing says whose votes are missing, and what to do.
func (d *diagnosis) describeMissing(missing []string) (detail, advice string) {
	if len(missing) == 0 {
		return d.Node + " cannot tell which signatures are missing.",
			"Run `bizra status` on the leader and check its log."
	}

	regions := formatNamesWithNoun("region", missing)
	detail = "Votes from " + regions + " are missing."

	if d.isIsolated() {
		return detail + " There has been no contact with any other region since " + d.Local.Since + ".",
			"Check network connectivity in region " + d.Region + ". Then contact the operators of " + regions + "."
	}
	return detail, "Contact the operators of " + regions + ", or check the network. If their nodes are up, " +
		"this region may be committing faster than they can replay: see docs/cluster/production.md#size-a-federation."
}

func (d *diagnosis) isIsolated() bool { return d.Local != nil && d.Local.Local }

// checkUnknownRegions finds the regions of which a node that has just started knows nothing.
func (d *diagnosis) checkUnknownRegions() {
	missing := d.MissingRegions()
	var unheard []string
	for i := range d.Regions {
		if other := &d.Regions[i]; other.NotSeenYet && !slices.Contains(missing, other.Region) {
			unheard = append(unheard, other.Region)
		}
	}

	if len(unheard) > 0 {
		d.add("regions-unheard", wire.SeverityUnknown,
			d.Node+" has not heard from "+formatNamesWithNoun("region", unheard)+" yet",
			"The node has just started.", "Check again in a minute.")
	}
}

// checkConflict finds the gravest reason why this region and another do not sign for each other, and reports whether
// there is one.
func (d *diagnosis) checkConflict(other *wire.RegionStatus) (found bool) {
	switch {
	case other.Evidence:
		d.add("region-equivocated", wire.SeverityFault,
			"Region "+other.Region+" is in EVIDENCE: it signed two conflicting statements",
			"The other regions no longer attest its entries. Earlier certificates remain valid.",
			"Keep this region running. Point the agents of "+other.Region+" to another region, and tell its "+
				"operators: "+evidenceRunbook+".")
	case other.Unverified != "":
		d.add("state-unverified", wire.SeverityFault,
			"This region cannot verify the state of region "+other.Region,
			"This region is not attesting that ledger because too few regions vouch for its snapshot.",
			"Restart the regions that are down. If that does not help, follow the runbook "+
				"\"A state is unverified\".")
	case other.Unproven:
		d.add("lock-unproven", wire.SeverityFault,
			"This region cannot prove that the ledger of region "+other.Region+" extends what it cosigned",
			"This region is not attesting that ledger.",
			"If this region was offline for months, follow the runbook \"A region needs a confirmation\". "+
				"Otherwise, do not confirm anything, and contact the operators of "+other.Region+".")
	case other.Diverged != "":
		d.add("region-diverged", wire.SeverityFault,
			"The ledger of region "+other.Region+" failed verification",
			"This region replayed one of its decisions, got a different result, and no longer attests its entries.",
			"Ask its operators which version of bizra they are running.")
	case other.Refusal == wire.RefusalNotExtending:
		d.add("lock-contradicted", wire.SeverityFault,
			"The ledger of region "+other.Region+" conflicts with this region's lock on it",
			"This region is not attesting that ledger.",
			"Compare the output of `bizra region lock "+other.Region+"` with the operators of the other regions.")
	case other.Refuses != "":
		d.add("region-refuses", wire.SeverityFault,
			"Region "+other.Region+" is refusing to attest region "+d.Region,
			format.Capitalize(strings.TrimSuffix(other.Refuses, "."))+".", "Contact its operators.")
	case other.Blamed != "":
		d.add("region-blamed", wire.SeverityWarning,
			"Most nodes in region "+other.Region+" are sending an entry that cannot be replayed",
			"This region will not attest it until the problem is resolved: "+other.Blamed+".", "Contact its operators.")
	case other.Refusal != "":
		d.add("region-refused", wire.SeverityWarning,
			"This region is refusing to attest region "+other.Region,
			"The reason is "+other.Refusal+".", "If the problem persists, contact its operators.")
	case other.Frozen:
		d.add("region-frozen", wire.SeverityWarning,
			"Region "+other.Region+" is frozen",
			"This region has voted to readmit it and will not attest it until the next federation document is adopted.",
			"Complete the readmission, or adopt any other federation document.")
	default:
		return false
	}
	return true
}

// checkContact finds the gravest reason why another region and this one do not attest each other's new entries.
func (d *diagnosis) checkContact(other *wire.RegionStatus) {
	isOld := other.AgeMillis > wire.MirrorLagMax.Milliseconds()
	switch {
	case other.Silent:
		d.add("region-silent", wire.SeverityWarning,
			"Region "+other.Region+" is not responding",
			"Until it responds, it and region "+d.Region+" cannot attest each other’s calls.",
			"Contact its operators, or check the network.")
	case other.NotSigning:
		d.add("region-not-signing", wire.SeverityWarning,
			"Region "+other.Region+" is not signing for region "+d.Region,
			"It has no leader, cannot use its key, or has not replayed a checkpoint for more than a minute. "+
				"Certificates now depend on the remaining regions.",
			"Do not stop another region. Ask the operators of "+other.Region+" to run `bizra status` on their leader.")
	case other.EarlyUntil != "":
		d.add("region-clock-ahead", wire.SeverityWarning,
			"The clock of region "+other.Region+" is ahead of the clock of "+d.Node,
			"This region will not attest its next entry before "+other.EarlyUntil+".",
			"Check the clock of "+d.Node+". If it is correct, notify the operators of that region.")
	case other.Reason != "" && isOld:
		d.add("mirror-paused", wire.SeverityWarning,
			d.Node+" is not following region "+other.Region,
			"This region has not attested its latest calls: "+strings.TrimSuffix(other.Reason, ".")+".",
			"If the problem persists, check the log of "+d.Node+".")
	case other.LagEntries > 0 && isOld:
		lacks := format.Count(other.LagEntries, "entry", "entries")
		d.add("mirror-behind", wire.SeverityWarning,
			"The mirror of region "+other.Region+" is "+lacks+" behind",
			"This region has not attested its latest calls yet.",
			"If the lag does not shrink, check the connection to that region and the load and disk of "+d.Node+".")
	case other.Pending:
		d.add("region-pending", wire.SeverityWarning,
			"Region "+other.Region+" is pending",
			"This region will not vote for it until the locks from the previous federation document have "+
				"been handed over.",
			"This normally takes a few seconds. If it takes longer, follow the runbook \"A region is pending\".")
	}
}
