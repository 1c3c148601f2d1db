package status

import (
	"fmt"
	"strings"

	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
)

// checkRecovery finds what operators must still do after a recovery of this region or of another one.
func (d *diagnosis) checkRecovery() {
	d.checkDocumentQuorum()

	for _, region := range d.Readmissions {
		if d.IsActive(region) {
			d.add("readmission-suspect", wire.SeverityWarning,
				"Region "+region+" is requesting readmission but is still running",
				"Its current voters are connected, or were until recently. Someone may have stolen its "+
					"recovery key or an operator key.",
				"Do not approve the request until operators you know in that region have confirmed it.")
			continue
		}

		d.add("readmission-requested", wire.SeverityWarning, "Region "+region+" is requesting readmission",
			"It was recovered and is treated as down until a quorum of regions approves its new keys.",
			"Run `bizra federation show`, and check with its operators before you approve.")
	}

	if d.Recovery == nil {
		return
	}

	if d.Recovery.OperatorsOnly {
		advice := "Reapply any lost revocations and erasures, then run `bizra region reopen`."
		if d.Recovery.NeedsReadmission {
			advice = "Reapply any lost revocations and erasures. When the region has its new keys, run " +
				"`bizra region reopen`."
		}
		d.add("operators-only", wire.SeverityFault, "Region "+d.Region+" was recovered and is serving only operators",
			"The recovery may have undone revocations and erasures. Agents queue their records and submit them later.",
			advice)
	}
	if d.Recovery.NeedsReadmission {
		detail, advice := d.describeRequest()
		d.add("readmission-pending", wire.SeverityFault,
			"Region "+d.Region+" will not be attested until it is readmitted",
			detail, advice)
	}
}

// checkDocumentQuorum finds out whether too few regions can vote to readmit or remove any.
func (d *diagnosis) checkDocumentQuorum() {
	regions := 1 + len(d.Regions)
	needed := federation.DecisionQuorum(regions)
	unable := d.RegionsUnableToVote()

	// Of two regions, none may fail, and the finding about the one that has says enough.
	if regions <= 2 || regions-len(unable) >= needed {
		return
	}

	d.add("no-document-quorum", wire.SeverityFault, "The federation cannot readmit or remove a region",
		fmt.Sprintf("This requires votes from %d of %d regions, and %s cannot vote because of a recovery or "+
			"evidence of equivocation.",
			needed, regions, formatNamesWithNoun("region", unable)),
		"Approving requests will not help, but the remaining regions can restart the federation. "+
			"See docs/cluster/federation.md#too-many-regions-cannot-vote.")
}

func (d *diagnosis) awaitsReadmission() bool { return d.Recovery != nil && d.Recovery.NeedsReadmission }

// describeRequest says how far the region's readmission request has come, and who must act.
func (d *diagnosis) describeRequest() (detail, advice string) {
	const signAgain = "Stop the recovered voter, run `bizra region recover --data-dir DIR` on it again, and restart it."

	if len(d.Regions) == 0 {
		return "The federation was restarted without the other regions, so none can give it new keys.", signAgain
	}

	expires := d.Recovery.RequestExpires
	if expires == 0 {
		return d.Node + " has no readmission request.",
			"Run `bizra status` on the recovered voter. If it has no request either, create a new one. " + signAgain
	}
	if d.now.After(expires.Time()) {
		return "Its readmission request has expired.", signAgain
	}

	var reached, failures []string
	for _, delivery := range d.Recovery.Deliveries {
		if delivery.Error == "" {
			reached = append(reached, delivery.Region)
		} else {
			failures = append(failures, "Not delivered to "+delivery.Region+": "+delivery.Error+".")
		}
	}

	if len(reached) == 0 {
		return strings.Join(append([]string{"No region has received its request yet."}, failures...), " "),
			"The node will keep retrying. If the other regions have moved, restart it with --join and the " +
				"address of a voter."
	}

	delivered := "Its request has reached " + strings.Join(reached, ", ") + "."
	return strings.Join(append([]string{delivered}, failures...), " "),
		"Ask the operators of the other regions to run `bizra federation show` on their nodes and approve it."
}
