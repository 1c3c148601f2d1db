package store

// Limits of the calls that conditions can read.
const (
	EarlierMax  = 10_000  // of one conversation
	earlierKept = 100_000 // of all; the oldest are deleted
)

// EarlierCall is an allowed tool call of a conversation.
type EarlierCall struct {
	Record string // id in the log
	Key    string // equal for a call and its repeats
	Tool   string
	Millis int64  // Unix time of the decision
	Args   string // the kept arguments as JSON; "" if they are not known
	Result string // "" while it runs
}

// callCountKey names the number of a conversation's calls in the table state. It shows that rows are missing.
func callCountKey(session string) string { return "earlier " + session }

// AddEarlier adds a call to a conversation, unless that has it already.
func (tx *Tx) AddEarlier(session string, call EarlierCall) {
	if tx.queryRow("SELECT 1 FROM earlier WHERE record = ? AND session = ?", call.Record, session) != nil {
		return
	}

	var count int
	tx.readState(callCountKey(session)).decode(0, &count)
	tx.setState(callCountKey(session), count+1)
	if count >= EarlierMax {
		return
	}

	if call.Args != "" {
		call.Args = addChecksum([]byte(call.Args))
	}
	tx.exec("INSERT INTO earlier VALUES (?, ?, ?, ?, ?, ?, '')",
		session, call.Record, call.Key, call.Tool, call.Millis, call.Args)
	tx.exec("DELETE FROM earlier WHERE rowid <= last_insert_rowid() - ?", int64(earlierKept))
}

// FinishEarlier notes the result of a call. If other arguments ran than were evaluated, it forgets the kept ones.
func (tx *Tx) FinishEarlier(record, result string, inputChanged bool) {
	tx.exec("UPDATE earlier SET result = ?, args = iif(?, '', args) WHERE record = ?", result, inputChanged, record)
}

// EarlierCalls returns the calls of a conversation, oldest first. complete is false if some are missing.
func (tx *Tx) EarlierCalls(session string) (calls []EarlierCall, complete bool) {
	var count int
	tx.readState(callCountKey(session)).decode(0, &count)
	if count > EarlierMax {
		return nil, false
	}

	const query = "SELECT record, key, tool, millis, args, result FROM earlier WHERE session = ? ORDER BY rowid LIMIT ?"
	for r := range tx.queryRows(query, session, int64(EarlierMax+1)) {
		calls = append(calls, EarlierCall{
			Record: r.text(0),
			Key:    r.text(1),
			Tool:   r.text(2),
			Millis: r.number(3),
			Args:   string(r.intactJSON(4)),
			Result: r.text(5),
		})
	}
	return calls, len(calls) == count
}
