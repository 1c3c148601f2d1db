package node

import (
	"cmp"
	"context"
	"slices"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/protocol/outcome"
)

// expireAttachments deletes a voter's attachments of the entries before end, once the export and the archive have them.
// It implements [retention.Ledger.Expire].
func (p *pruning) expireAttachments(ctx context.Context, first, end int64) error {
	voter := p.voter.raft.Load()
	if voter == nil || !p.cfg.Keep.Prunes(true) || p.cfg.Archive == "" {
		return fsm.ErrNoState
	}

	if _, err := p.exportedUpTo(ctx, first, end); err != nil && first < end {
		return err
	}
	if p.cfg.archiveDir() != "" {
		if err := p.state.archive.HasAttachments(ctx, p.state, voter.AttachmentsFrom, first, end); err != nil {
			return err
		}
	}

	open, err := fsm.Query(p.state, p.listOpenRequests)
	if err != nil {
		return err
	}
	return voter.ExpireAttachments(ctx, attachmentstore.Expiry{First: first, End: end, Keep: open})
}

// listOpenRequests returns the entries of the pending requests, which an approver must still be able to read.
func (p *pruning) listOpenRequests(v *fsm.View) (map[int64]bool, error) {
	entries := map[int64]bool{}
	for filter := (approvals.RequestFilter{State: outcome.RequestPending}); ; {
		page, next, err := v.Approvals().Requests(filter, p.cfg.Env.Wall().UnixMilli(), approvals.RequestsMax)
		for i := range page {
			entries[page[i].Entry] = true
		}
		if filter.After = next; next == "" || err != nil {
			return entries, err
		}
	}
}

// withArchived replaces the markers of expired attachments with the archive's copies, where it has any. It may end
// before next.
func (b backend) withArchived(
	v *fsm.View, records []attachmentstore.Record, next, bytesMax int64,
) ([]attachmentstore.Record, int64, error) {
	isMarker := func(r attachmentstore.Record) bool { return r.IsExpiryMarker() }
	at := slices.IndexFunc(records, isMarker)
	if at < 0 || b.n.cfg.archiveDir() == "" {
		return records, next, nil
	}

	erasures, err := b.n.state.Erasures(0)
	if err != nil {
		return nil, 0, err
	}
	first := records[at].Entry
	archived, end, err := b.n.state.archive.PrunedAttachments(v.Ledger(), erasures, first, next-1, bytesMax)
	if err != nil {
		return nil, 0, err
	}

	isExpired := map[int64]bool{}
	for i := range records {
		isExpired[records[i].Entry] = isExpired[records[i].Entry] || records[i].IsExpiryMarker()
	}
	archived = slices.DeleteFunc(archived, func(r attachmentstore.Record) bool { return !isExpired[r.Entry] })

	isArchived := map[int64]bool{}
	for i := range archived {
		isArchived[archived[i].Entry] = true
	}
	records = slices.DeleteFunc(records, func(r attachmentstore.Record) bool {
		return isArchived[r.Entry] || r.Entry >= end
	})

	records = append(records, archived...)
	slices.SortStableFunc(records, func(a, b attachmentstore.Record) int { return cmp.Compare(a.Entry, b.Entry) })
	return records, end, nil
}

// scanArchived is [attachmentstore.Store.Scan] for the keys of expired attachments.
func (b backend) scanArchived(keys map[attachmentstore.Key]int, visit attachmentstore.ScanFunc) error {
	const bytesMax = 4 << 20

	var entries []int64
	for key := range keys {
		entries = append(entries, key.Entry)
	}
	slices.Sort(entries)

	for len(entries) > 0 {
		records, next, err := b.Attachments(entries[0], entries[len(entries)-1], bytesMax)
		if err != nil {
			return err
		}

		for i := range records {
			sum := records[i].Attachment.Sum()
			if position, isWanted := keys[attachmentstore.KeyOf(records[i].Entry, sum[:])]; isWanted {
				visit(position, sum, []byte(records[i].Attachment.Text))
			}
		}

		done, _ := slices.BinarySearch(entries, max(next, entries[0]+1))
		entries = entries[done:]
	}
	return nil
}
