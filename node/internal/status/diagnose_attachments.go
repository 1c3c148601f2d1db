package status

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// checkKeptTexts finds the voters on which a repair has kept attachments.
func (d *diagnosis) checkKeptTexts() {
	for _, v := range d.Voters {
		if len(v.KeptTexts) > 0 {
			d.add("texts-kept", wire.SeverityWarning, "A repair has kept texts on "+v.Name+" that cannot be erased",
				"What it could not recover is in "+strings.Join(v.KeptTexts, ", ")+", and may have no other copy.",
				"Take what you need from those files, and then delete them. Until then, no erasure is complete.")
		}
	}
}

// checkAttachments finds the voters that have lost attachments.
func (d *diagnosis) checkAttachments() {
	hasIntactVoter := slices.ContainsFunc(d.Voters, func(v wire.VoterStatus) bool {
		return v.Suffrage == wire.RoleVoter && !v.AttachmentsDamaged
	})

	for _, v := range d.Voters {
		if !v.AttachmentsDamaged {
			continue
		}

		// Another voter may be damaged too, without having read the file.
		advice := "Check that another voter has every input, with `bizra ledger audit --node MULTIADDR`. Then " +
			"replace this one with `bizra invite voter --replace " + v.Name + "`."
		if !hasIntactVoter {
			advice = "No voter is intact. Stop the region, keep a copy of every voter's data directory, and run " +
				"`bizra region recover --data-dir DIR --backup BACKUP` on one of them."
		}

		d.add("attachments-damaged", wire.SeverityFault, "Attachments on "+v.Name+" are damaged",
			"It still votes, but it cannot serve some arguments and reasons, and may be unable to complete an erasure. "+
				"Its log names the file.", advice)
	}
}

// checkStates finds the voters that have found their state damaged, in a check or while sending it to another voter.
func (d *diagnosis) checkStates() {
	hasIntactVoter := slices.ContainsFunc(d.Voters, func(v wire.VoterStatus) bool {
		return v.Suffrage == wire.RoleVoter && v.StateDamage == ""
	})

	for _, v := range d.Voters {
		if v.StateDamage == "" {
			continue
		}

		advice := "Wait until the other voters are up to date, and then replace it with " +
			"`bizra invite voter --replace " + v.Name + "`."
		if !hasIntactVoter {
			advice = "No voter is intact. Stop the region, and repair one voter with " +
				"`bizra region recover --data-dir DIR --backup BACKUP` on its server."
		}

		d.add("state-damaged", wire.SeverityFault, "The ledger on "+v.Name+" is damaged",
			format.Capitalize(v.StateDamage)+". It still votes, but it stops if a client reads the damaged part.",
			advice)
	}
}
