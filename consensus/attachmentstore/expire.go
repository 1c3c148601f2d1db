package attachmentstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"

	"github.com/bizra/bizra/protocol/attachment"
)

// An entry whose attachments have expired gets the [attachment.LossMarker], which the audits, backups and voters of all
// releases accept. Zeros would be damage, because no erasure covers them.

// expiredSession is the session of a marker's record, if the cause is an expiry. No session has such an ID.
const expiredSession = "(expired)"

// IsExpiryMarker reports whether the record stands for the expired attachments of its entry.
func (r *Record) IsExpiryMarker() bool { return r.Session == expiredSession }

// ErrInUse means that expired attachments stay for now.
var ErrInUse = errors.New("another voter may still need the expired attachments")

// Expiry selects the attachments of the entries before End, except those in Keep.
type Expiry struct {
	First int64 // of the ledger; the earlier entries need no marker
	End   int64
	Keep  map[int64]bool
}

// NeedsBefore reports whether Raft's log refers to the attachments of an entry before end.
func (l *Log) NeedsBefore(end int64) bool { return l.oldestNeededEntry() < end }

// Expire deletes attachments although the ledger still has their entries. The error may be [ErrInUse].
func (l *Log) Expire(ctx context.Context, expiry Expiry) (failure error) {
	if needed := l.oldestNeededEntry(); needed < expiry.End {
		expiry.End, failure = needed, ErrInUse
	}

	for _, seg := range l.Attachments.listSegments() {
		if seg.size == 0 || seg.first >= expiry.End || ctx.Err() != nil {
			continue
		}
		if err := l.Attachments.expireInSegment(seg, expiry); err != nil {
			failure = fmt.Errorf("expire attachments: %w", err)
		}
	}
	return cmp.Or(failure, ctx.Err())
}

// expireInSegment replaces a segment from [Store.listSegments], if it has expired attachments.
func (s *Store) expireInSegment(listed segment, expiry Expiry) error {
	s.eraseMu.Lock()
	defer s.eraseMu.Unlock()
	s.pruneMu.Lock()
	defer s.pruneMu.Unlock()

	kept, hasExpired, err := s.withoutExpired(&listed, expiry)
	if err != nil || !hasExpired {
		return err
	}

	s.mu.Lock()
	seg := s.findSegment(listed.number)
	if seg != nil && !seg.finalized {
		err = s.finalizeActiveSegment()
	}
	s.mu.Unlock()
	if seg == nil || err != nil {
		return err
	}

	if hasGrown := seg.size != listed.size; hasGrown {
		if kept, _, err = s.withoutExpired(seg, expiry); err != nil {
			return err
		}
	}
	if info, err := os.Stat(s.path(seg)); err == nil && hasOtherLinks(info) {
		return ErrInUse
	}
	return s.replaceSegment(seg, kept)
}

// withoutExpired returns the records that replace those of a segment.
func (s *Store) withoutExpired(seg *segment, expiry Expiry) (block []byte, hasExpired bool, err error) {
	marker := attachment.LossMarker()
	markerSum := marker.Sum()
	marked := map[int64]bool{}
	err = s.scanSegment(seg, func(_ int64, rec *parsedRecord) (isDamaged bool) {
		isOld := rec.entry < expiry.End && !expiry.Keep[rec.entry]
		switch {
		case isOld && rec.entry < expiry.First:
			hasExpired = true
		case s.isErased(rec):
		case isOld && rec.digest != markerSum:
			hasExpired, marked[rec.entry] = true, true
		case rec.isIntact():
			block = append(block, rec.encoded...)
		default:
			return true
		}
		return false
	})

	for _, index := range slices.Sorted(maps.Keys(marked)) {
		block = AppendRecord(block, &Record{Entry: index, Session: expiredSession, Attachment: marker})
	}
	return block, hasExpired, err
}
