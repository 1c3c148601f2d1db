package store

import "time"

// Limits of the origins of all conversations. Beyond them, the one that has been idle longest is forgotten.
// If that is for lack of room, a marker stays until OriginsTTL; see [Origins.WasEvicted].
const (
	OriginsTTL      = 7 * 24 * time.Hour // after the last use
	originsBytesMax = 512 << 20
	originRowBytes  = 100 // what a row costs beside its data
	forgottenAtOnce = 64  // conversations in one transaction
)

const stateOriginsBytes = "origins bytes"

// evictedPart is the marker of an evicted conversation. Package origin has no negative parts.
const evictedPart = -1

// Origins is the storage of a conversation's memory in package origin. It is valid during its transaction.
type Origins struct {
	tx           *Tx
	conversation string
}

// Origins returns what the store knows about the texts that a conversation has seen.
func (tx *Tx) Origins(conversation string) Origins { return Origins{tx, conversation} }

// Get returns a part, or nil.
func (o Origins) Get(part int) (data []byte) {
	const query = "SELECT data FROM origins WHERE conversation = ? AND part = ?"
	if found := o.tx.queryRow(query, o.conversation, int64(part)); found != nil {
		data, _ = found[0].([]byte)
	}
	return data
}

// Put replaces a part. Call [Origins.MarkUsed] after the last one.
func (o Origins) Put(part int, data []byte) {
	o.tx.exec("INSERT INTO origins VALUES (?1, ?2, ?3) ON CONFLICT DO UPDATE SET data = ?3",
		o.conversation, int64(part), data)
}

// WasEvicted reports whether the parts of the conversation were deleted to make room for others.
func (o Origins) WasEvicted() bool { return len(o.Get(evictedPart)) > 0 }

// MarkUsed notes the time and the new size of the conversation, and forgets others that are beyond the limits.
func (o Origins) MarkUsed(now time.Time) {
	const sum = "SELECT sum(length(data) + ?) FROM origins WHERE conversation = ?"

	tx := o.tx
	before := tx.queryRow("SELECT bytes FROM conversations WHERE name = ?", o.conversation).number(0)
	size := tx.queryRow(sum, int64(originRowBytes), o.conversation).number(0)
	tx.exec("INSERT OR REPLACE INTO conversations VALUES (?, ?, ?)", o.conversation, now.UnixMilli(), size)
	tx.setState(stateOriginsBytes, tx.originsBytes()+size-before)
	tx.ForgetOrigins(now)
}

func (tx *Tx) originsBytes() (total int64) {
	tx.readState(stateOriginsBytes).decode(0, &total)
	return total
}

// nextToForget returns the name and the size of a conversation that is beyond the limits, or nil.
func (tx *Tx) nextToForget(now time.Time) (oldest row, expired bool) {
	oldest = tx.queryRow("SELECT name, bytes, millis FROM conversations ORDER BY millis LIMIT 1")
	if now.Sub(time.UnixMilli(oldest.number(2))) > OriginsTTL {
		return oldest, true
	}
	if tx.originsBytes() > originsBytesMax {
		return tx.queryRow("SELECT name, bytes FROM conversations WHERE bytes > 0 ORDER BY millis LIMIT 1"), false
	}
	return nil, false
}

// HasOldOrigins reports whether [Tx.ForgetOrigins] has anything to do.
func (tx *Tx) HasOldOrigins(now time.Time) bool {
	oldest, _ := tx.nextToForget(now)
	return oldest != nil
}

// ForgetOrigins deletes some of the conversations that are beyond the limits.
func (tx *Tx) ForgetOrigins(now time.Time) {
	for range forgottenAtOnce {
		oldest, expired := tx.nextToForget(now)
		if oldest == nil {
			return
		}

		name := oldest.text(0)
		tx.evictOrigins(name, oldest.number(1))
		if expired {
			tx.exec("DELETE FROM origins WHERE conversation = ?", name)
			tx.exec("DELETE FROM conversations WHERE name = ?", name)
		}
	}
}

// evictOrigins replaces the parts of a conversation, which have a size, with the marker.
func (tx *Tx) evictOrigins(name string, size int64) {
	tx.exec("DELETE FROM origins WHERE conversation = ?", name)
	tx.setState(stateOriginsBytes, tx.originsBytes()-size)

	// Without the marker, an attacker could make a conversation look new by flooding others.
	tx.Origins(name).Put(evictedPart, []byte{1})
	tx.exec("UPDATE conversations SET bytes = 0 WHERE name = ?", name)
}
