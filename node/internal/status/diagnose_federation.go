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

const evidenceRunbook = "docs/guides/recovery.md#a-region-is-in-evidence"

// checkEvidence finds out whether this region is proven to have signed contradicting statements.
func (d *diagnosis) checkEvidence() {
	if d.Attestation.Evidence {
		d.add("region-convicted", wire.SeverityFault,
			"Region "+d.Region+" is in EVIDENCE: it signed two contradicting statements",
			"No other region attests its proofs until it is readmitted with new keys. "+
				"A voter was started from an old copy of its disk, or somebody else has the region’s keys.",
			"Find out which, and tell the other operators. Then follow the runbook, which uses "+
				"`bizra region recover`: "+evidenceRunbook+".")
	}
}

// checkFederation finds problems of attestation, and of other regions.
func (d *diagnosis) checkFederation() {
	// Each of the first two problems concerns all other regions at once, so they are not listed one by one.
	if d.Document.EndedBy > 0 {
		d.add("region-ended", wire.SeverityFault,
			"Region "+d.Region+" is no longer a part of the federation",
			"The other regions have removed or replaced it, and no longer attest its calls.",
			"Ask their operators. If the region was recovered elsewhere, stop this node, and use the new ones.")
		return
	}

	if len(d.Regions) > 0 && !slices.ContainsFunc(d.Regions, func(r wire.RegionStatus) bool { return !r.Denied }) {
		if d.awaitsReadmission() {
			return // checkRecovery reports that
		}

		d.add("regions-refuse", wire.SeverityFault,
			"All other regions refuse "+d.Node,
			"Region "+d.Region+" was probably recovered elsewhere and readmitted. Or they have removed it, or do "+
				"not know this node yet. Its calls are recorded, but not attested.",
			"Ask their operators whether `bizra federation show` lists region "+d.Region+". If it was recovered "+
				"elsewhere, stop this node and keep its disk: its new proofs will never be attested.")
		return
	}

	named := d.checkAttestation()
	for i := range d.Regions {
		other := &d.Regions[i]
		inConflict := d.checkConflict(other)
		isReported := slices.Contains(named, other.Region) && (other.Silent || d.isIsolated())
		if !inConflict && !isReported {
			d.checkContact(other)
		}
	}
	d.checkUnheard()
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
	detail += " Committed proofs are safe, and are attested later."

	// Without the late votes, the count shows whether the other causes alone leave too few regions.
	onTime := *d.Status
	onTime.Attestation.WaitingMillis = 0
	couldSign, _ := onTime.Signing()

	if age < attestationStalled && couldSign > d.Attestation.Needed {
		d.add("not-attested", wire.SeverityWarning, "Attestation of region "+d.Region+" is slow", detail, advice)
	} else {
		d.add("not-attested", wire.SeverityFault, "New proofs of region "+d.Region+" are not attested", detail, advice)
	}
	return missing
}

// describeMissing says whose votes are missing, and what to do.
func (d *diagnosis) describeMissing(missing []string) (detail, advice string) {
	if len(missing) == 0 {
		return d.Node + " does not know whose signature is missing.",
			"Run `bizra status` on the leader, and see its log."
	}

	regions := someOf("region", missing)
	detail = "The votes of " + regions + " are missing."

	if d.isIsolated() {
		return detail + " There has been no contact with any other region since " + d.Local.Since + ".",
			"Check the network of the nodes of region " + d.Region + ". Then ask the operators of " + regions + "."
	}
	return detail, "Ask the operators of " + regions + ", or check the network."
}

func (d *diagnosis) isIsolated() bool { return d.Local != nil && d.Local.Local }

// checkUnheard finds the regions of which a node that has just started knows nothing.
func (d *diagnosis) checkUnheard() {
	missing := d.MissingRegions()
	var unheard []string
	for i := range d.Regions {
		if other := &d.Regions[i]; other.Unheard && !slices.Contains(missing, other.Region) {
			unheard = append(unheard, other.Region)
		}
	}

	if len(unheard) > 0 {
		d.add("regions-unheard", wire.SeverityUnknown, d.Node+" has not heard from "+someOf("region", unheard)+" yet",
			"It has only just started.", "Check again in a minute.")
	}
}

// checkConflict finds the gravest reason why this region and another do not sign for each other, and reports whether
// there is one.
func (d *diagnosis) checkConflict(other *wire.RegionStatus) (found bool) {
	switch {
	case other.Evidence:
		d.add("region-equivocated", wire.SeverityFault,
			"Region "+other.Region+" is in EVIDENCE: it signed two contradicting statements",
			"The other regions no longer attest its records. Earlier certificates stay valid.",
			"Keep this region running. Send the agents of "+other.Region+" to another region, and tell its "+
				"operators: "+evidenceRunbook+".")
	case other.Unverified != "":
		d.add("state-unverified", wire.SeverityFault,
			"This region cannot verify the state of region "+other.Region,
			"It does not attest that ledger, because too few regions vouch for its snapshot.",
			"Bring back the regions that are down. If that does not help, follow the runbook "+
				"\"A state is unverified\".")
	case other.Unproven:
		d.add("lock-unproven", wire.SeverityFault,
			"This region cannot prove that the ledger of region "+other.Region+" extends what it cosigned",
			"It does not attest that ledger.",
			"If this region was offline for months, follow the runbook \"A region needs a confirmation\". "+
				"Otherwise do not confirm anything, and ask the operators of "+other.Region+".")
	case other.Diverged != "":
		d.add("region-diverged", wire.SeverityFault,
			"The record of region "+other.Region+" breaks the rules",
			"This region repeated one of its decisions with another result, and no longer attests its records.",
			"Ask its operators which version of bizra they run.")
	case other.Refusal == wire.RefusalNotExtending:
		d.add("lock-contradicted", wire.SeverityFault,
			"The ledger of region "+other.Region+" contradicts this region's lock on it",
			"This region does not attest that ledger.",
			"Compare `bizra region lock "+other.Region+"` with the operators of the other regions.")
	case other.Refuses != "":
		d.add("region-refuses", wire.SeverityFault,
			"Region "+other.Region+" refuses to attest region "+d.Region,
			format.Capitalize(strings.TrimSuffix(other.Refuses, "."))+".", "Ask its operators.")
	case other.Blamed != "":
		d.add("region-blamed", wire.SeverityWarning,
			"Most nodes of region "+other.Region+" send a record that cannot be repeated",
			"This region does not attest it until this ends: "+other.Blamed+".", "Ask its operators.")
	case other.Refusal != "":
		d.add("region-refused", wire.SeverityWarning,
			"This region refuses to attest region "+other.Region,
			"The reason is "+other.Refusal+".", "If this lasts, ask its operators.")
	case other.Frozen:
		d.add("region-frozen", wire.SeverityWarning,
			"Region "+other.Region+" is frozen",
			"This region has voted to readmit it, and does not attest it until the next federation document.",
			"Finish the readmission, or adopt any other document.")
	default:
		return false
	}
	return true
}

// checkContact finds the gravest reason why another region's new entries are not attested here.
func (d *diagnosis) checkContact(other *wire.RegionStatus) {
	isOld := max(other.AgeMillis, other.LagMillis) > wire.MirrorLagMax.Milliseconds()
	switch {
	case other.Silent:
		d.add("region-silent", wire.SeverityWarning,
			"Region "+other.Region+" does not answer",
			"Until it answers, it attests no calls of this region, and this region attests none of its calls.",
			"Ask its operators, or check the network.")
	case other.EarlyUntil != "":
		d.add("region-clock-ahead", wire.SeverityWarning,
			"The clock of region "+other.Region+" is ahead of that of "+d.Node,
			"Its next entry is not attested here before "+other.EarlyUntil+".",
			"Check the clock of "+d.Node+". If it is right, tell the operators of that region.")
	case other.Reason != "" && isOld:
		d.add("mirror-paused", wire.SeverityWarning,
			d.Node+" does not follow region "+other.Region,
			"Its newest calls are not attested here: "+strings.TrimSuffix(other.Reason, ".")+".",
			"If this lasts, see the log of "+d.Node+".")
	case other.LagEntries > 0 && isOld:
		lacks := format.Count(other.LagEntries, "entry", "entries")
		d.add("mirror-behind", wire.SeverityWarning,
			"The mirror of region "+other.Region+" is "+lacks+" behind",
			"Its newest calls are not attested here yet.",
			"If the number does not shrink, check the link to that region, and the load and disk of "+d.Node+".")
	case other.Pending:
		d.add("region-pending", wire.SeverityWarning,
			"Region "+other.Region+" is pending",
			"It gets no votes until this region has taken over the locks on it from before the document changed.",
			"That normally takes seconds. If it lasts, follow the runbook \"A region is pending\".")
	}
}
