package status

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// checkFederation finds problems of other regions.
func (d *diagnosis) checkFederation() {
	// Each of the first three problems concerns all other regions at once, so they are not listed one by one.
	if d.Document.EndedBy > 0 {
		d.add("region-ended", wire.SeverityFault,
			"Region "+d.Region+" is no longer a part of the federation",
			"The other regions have removed or replaced it, and no longer attest its calls.",
			"Ask their operators. If a new region took its place, use its nodes.")
		return
	}

	if len(d.Regions) > 0 && !slices.ContainsFunc(d.Regions, func(r wire.RegionStatus) bool { return !r.Denied }) {
		d.add("regions-refuse", wire.SeverityWarning,
			"All other regions refuse "+d.Node,
			"They have removed region "+d.Region+", or do not know this node yet. Its calls are recorded, "+
				"but not attested.",
			"Ask their operators whether `bizra federation show` lists region "+d.Region+".")
		return
	}

	if d.Local != nil && d.Local.Local {
		d.add("regions-unreachable", wire.SeverityWarning,
			"No other region can be reached",
			"Region "+d.Region+" continues alone. Its records are attested later.", "Check the network of its nodes.")
		return
	}

	for i := range d.Regions {
		d.checkRegion(&d.Regions[i])
	}
	d.checkAttestation()
}

// checkRegion finds the gravest problem between this region and another.
func (d *diagnosis) checkRegion(other *wire.RegionStatus) {
	isOld := max(other.AgeMillis, other.LagMillis) > wire.MirrorLagMax.Milliseconds()
	switch {
	case other.Evidence:
		d.add("region-equivocated", wire.SeverityFault,
			"Region "+other.Region+" signed two versions of its record that contradict each other",
			"The other regions no longer attest its records. Earlier certificates stay valid.",
			"Send its agents to another region, and ask its operators whether somebody restored a backup or "+
				"has their key.")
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
			"This region does not attest it until this ends.", "Ask its operators.")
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
	}
}

// checkAttestation finds the missing regions without which this one gets no certificates.
func (d *diagnosis) checkAttestation() {
	quiet := 0
	for i := range d.Regions {
		if d.Regions[i].Silent {
			quiet++
		}
	}

	// A single checkpoint often waits for a moment. This is a problem only if regions are missing.
	a := d.Attestation
	spare := len(d.Regions) - a.Needed
	waitsForSilent := a.Waiting == 1 && quiet > spare
	if len(a.Missing) > spare && (a.Waiting > 1 || waitsForSilent) {
		d.add("not-attested", wire.SeverityFault,
			"New calls of region "+d.Region+" are not attested",
			"Regions "+strings.Join(a.Missing, " and ")+" are missing. The calls are recorded, "+
				"and are attested when enough regions are back.",
			"Ask the operators of these regions.")
	}
}
