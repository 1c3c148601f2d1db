package status

import (
	"slices"

	"github.com/bizra/bizra/sdk/wire"
)

// checkAttachments finds the voters that have lost attachments.
func (d *diagnosis) checkAttachments() {
	hasIntactVoter := slices.ContainsFunc(d.Voters, func(v wire.VoterStatus) bool {
		return v.Suffrage == wire.RoleVoter && !v.AttachmentsDamaged
	})

	for _, v := range d.Voters {
		if !v.AttachmentsDamaged {
			continue
		}

		advice := "Replace it with `bizra invite voter --replace " + v.Name + "`, and then destroy its disk."
		if !hasIntactVoter {
			advice = "No voter has an intact copy. Stop the region, keep a copy of the data directory, and run " +
				"`bizra region recover --data-dir DIR --backup BACKUP` on one voter."
		}

		d.add("attachments-damaged", wire.SeverityFault, "Attachments on "+v.Name+" are damaged",
			"It still votes, but it cannot serve some arguments and reasons, and may be unable to complete an erasure. "+
				"Its log names the file.", advice)
	}
}
