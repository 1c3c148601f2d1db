package status

import (
	"cmp"
	"time"

	"github.com/bizra/bizra/sdk/wire"
)

func (rp *Reporter) listTwins() (list []wire.DuplicateStatus) {
	for _, tw := range rp.Duplicates.Found() {
		s := wire.DuplicateStatus{
			Kind:   wire.DuplicateNode,
			Name:   cmp.Or(rp.Roster.Name(tw.Peer), tw.Peer.String()),
			First:  tw.Addresses[0],
			Second: tw.Addresses[1],
			Seen:   tw.Seen.UTC().Format(time.RFC3339),
		}
		if tw.Region {
			s.Kind = wire.DuplicateRegion
		}
		list = append(list, s)
	}
	return list
}
