package callindex

import (
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// randomCalls are calls with attachments, of which some are late, lost or erased.
type randomCalls struct {
	random *rand.Rand
	rows   []*Row
	texts  map[string]string // by SHA-256
	erased map[string]bool
	block  []byte
}

func (c *randomCalls) pick(choices ...string) string { return choices[c.random.IntN(len(choices))] }

// value returns the content of a JSON string.
func (c *randomCalls) value() string {
	return c.pick("", "see ", `line\n`, `say \"`, "id=", "https://shop.example/") +
		c.pick("cus_7", "CUS_70", "cus_8", "Straße", `Stra\u00dfe`, "注文", `\u6ce8\u6587`, `\u0063us_7`, "a@b.example") +
		c.pick("", ".", " now", `\"`, "/x")
}

func (c *randomCalls) attach(entry int64, text string) []byte {
	attached := attachment.Attachment{Text: text}
	copy(attached.Salt[:], fmt.Sprint(entry))
	sum := attached.Sum()

	if isLost := c.random.IntN(30) == 0; !isLost {
		c.block = attachmentstore.AppendRecord(c.block, &attachmentstore.Record{Entry: entry, Attachment: attached})
		c.texts[string(sum[:])] = text
		c.erased[string(sum[:])] = c.random.IntN(20) == 0
	}
	return sum[:]
}

func (c *randomCalls) add(w *Writer, entry int64) error {
	at := time.Now().Add(time.Duration(entry-int64(c.random.IntN(2)*c.random.IntN(90))) * time.Second)
	row := RowOf(wire.Call{
		Entry: &entry, At: outcome.Time(at.UnixMilli()).String(), ArgumentsState: wire.ArgumentsUnavailable,
		AgentID: c.pick("shop", "ada.codex"), Person: c.pick("", "ada"), Session: c.pick("s1", "s2", "chat"),
		Tool: c.pick("get_order", "Get_Orders", "refund"), Verdict: outcome.Verdict(c.pick("allowed", "denied", "held")),
		Rule: c.pick("", "large"), Result: c.pick("", "done", "failed"), ApprovedBy: c.pick("", "", "grace"),
		Dir: c.pick("", "/src", "/src/shop", "/srcs"),
	})

	row.InputSum = c.attach(entry, c.pick(`{"note":"`+c.value()+`"}`, `{"a":[{"b":"`+c.value()+`"},49.95]}`, c.value()))
	if c.random.IntN(2) == 0 {
		context := `{"a":"` + strings.Repeat("x", c.random.IntN(2)*5000) + `","z":"` + c.value() + `"}`
		row.ConversationSum = c.attach(entry, `{"name":"`+c.pick("chat", "Chat", "注文")+`","context":`+context+`}`)
	}

	c.rows = append(c.rows, row)
	return w.Add(at, row)
}

func (c *randomCalls) query() (q wire.CallQuery) {
	rarely := func(choices ...string) string { return c.pick("", "", "", "", "", c.pick(choices...)) }
	q.Text = c.pick("", "cus_7", "cus_7*", "*us_7*", "straße", "注文", "*文", "a@b.example", "49.95", `"see cus_8"`, "cus_7 refund", `Stra\u00dfe`)
	q.Session, q.LedgerSession = rarely("chat", "注文", "s1"), rarely("chat", "s2")
	q.Agent, q.Person, q.By, q.Rule = rarely("shop", "codex"), rarely("ada"), rarely("grace"), rarely("large")
	q.Tool, q.Dir = rarely("get_*", "GET_ORDER", "get_orders*"), rarely("/src", "/src/shop/")
	q.Verdict, q.Result = rarely("denied", "held,allowed"), rarely("done", "failed")
	if c.random.IntN(5) == 0 {
		q.Since, q.Until = time.Now().Add(time.Minute), time.Now().Add(2*time.Minute)
	}

	q.Partial = c.random.IntN(3) == 0
	q.Limit = 1 + c.random.IntN(40)
	q.After = int64(c.random.IntN(2))
	q.ByTime = q.After != 0 && c.random.IntN(2) == 0
	return q
}

// matchPlainly returns the entries that a query selects, without an index.
func (c *randomCalls) matchPlainly(t *testing.T, q wire.CallQuery) (entries []int64) {
	read := func(ref *calls.Ref) (string, bool, error) {
		if c.erased[string(ref.Sum)] {
			return "", true, nil
		}
		return c.texts[string(ref.Sum)], false, nil
	}

	rows := slices.Clone(c.rows)
	if !inOrderOfArrival(&q) {
		slices.SortFunc(rows, func(a, b *Row) int { return int(a.Ran - b.Ran) })
	}
	if q.After == 0 {
		slices.Reverse(rows)
	}

	for _, stored := range rows {
		row := stored.Row
		inSession, _, err1 := row.MatchesSession(q.Session, read)
		_, err2 := row.ReadConversation(read)
		check.NoError(t, err1, err2, row.ReadArguments(read))
		terms := calls.ParseTerms(q.Text)
		hasTerms := calls.HasTerms(&row.Call, terms) || (q.Partial && check.Must(row.FindPartial(terms, read)) != "")
		if inSession && calls.Matches(&q, &row.Call) && hasTerms {
			entries = append(entries, *row.Entry)
		}
	}
	return entries
}

func (x testIndex) listEntries(q wire.CallQuery) (entries []int64) {
	for {
		page := x.mustList(q)
		for _, call := range page.Calls {
			entries = append(entries, *call.Entry)
		}

		switch {
		case page.Next == 0:
			return entries
		case q.After != 0:
			q.After = page.Next
		default:
			q.Before = page.Next
		}
	}
}

func TestList_AgreesWithPlainMatcher(t *testing.T) {
	withIndex(t, func(x testIndex) {
		t := x.t
		c := &randomCalls{random: rand.New(rand.NewPCG(147, 0)), texts: map[string]string{}, erased: map[string]bool{}}
		x.mustWrite(func(w *Writer) error {
			for entry := range int64(200) {
				check.NoError(t, c.add(w, entry+1))
			}
			for sum, isErased := range c.erased {
				if isErased {
					w.exec(`INSERT INTO erased VALUES ('sha256', ?, 1000)`, hex.EncodeToString([]byte(sum)))
				}
			}
			return nil
		})

		store := check.Must(attachmentstore.Open(t.TempDir()))
		defer store.Close()
		check.NoError(t, store.Add(c.block))
		source := Attachments{Scan: store.Scan, Of: readerOf(store)}

		compare := func(state string, x testIndex) {
			x.UseAttachments(source)
			matches := 0
			for range 120 {
				q := c.query()
				want := c.matchPlainly(t, q)
				if got := x.listEntries(q); !slices.Equal(got, want) {
					t.Fatalf("%s: %+v gives the entries\n%v, want\n%v", state, q, got, want)
				}
				matches += len(want)

				var counted int64
				for _, agent := range check.Must(x.Agents(t.Context(), q)).Agents {
					counted += agent.Calls
				}
				check.Equal(t, counted, int64(len(want)))
			}
			if matches < 500 {
				t.Errorf("%s: only %d calls have matched", state, matches)
			}
		}
		compare("new", x)

		// Version 33 has no probes, and fewer facets.
		x.mustWrite(func(w *Writer) error {
			for _, row := range c.rows {
				older := *row
				older.Dir, older.Result, older.ApprovedBy = "", "", ""
				w.setWords(row.Ran, wordsOf(&older, nil))
			}
			w.exec(`DROP TABLE probes; PRAGMA application_id = 33`)
			return nil
		})
		check.NoError(t, x.Close())

		upgraded := testIndex{check.Must(Open(t.Context(), x.path)), t}
		defer upgraded.Close()
		compare("upgraded", upgraded)
		check.NoError(t, upgraded.Convert(t.Context()))
		check.Equal(t, check.Must(upgraded.queryNumber(t.Context(), `SELECT count(*) FROM probes`)), int64(len(c.rows)))
		compare("converted", upgraded)
	})
}

// readerOf returns an implementation of [Attachments.Of].
func readerOf(store *attachmentstore.Store) func(int64) ([]attachment.Attachment, error) {
	return func(entry int64) (found []attachment.Attachment, err error) {
		records, _, err := store.ReadRange(entry, entry, attachment.SubmissionBytesMax)
		for _, record := range records {
			found = append(found, record.Attachment)
		}
		return found, err
	}
}

func TestAgents_SaysWhetherCountIsComplete(t *testing.T) {
	withIndex(t, func(x testIndex) {
		t := x.t
		x.addCallsWithAttachments(3, orderAttachment)
		isComplete := func(q wire.CallQuery) bool { return check.Must(x.Agents(t.Context(), q)).Complete }
		check.Equal(t, isComplete(wire.CallQuery{Text: "order1"}), true)

		x.UseAttachments(Attachments{Of: func(int64) ([]attachment.Attachment, error) { return nil, nil }})
		check.Equal(t, isComplete(wire.CallQuery{Text: "order1"}), false)
		check.Equal(t, isComplete(wire.CallQuery{Tool: "refund"}), true)

		x.UseAttachments(Attachments{Of: func(entry int64) ([]attachment.Attachment, error) {
			<-time.After(scanTimeMax) // of virtual time
			return []attachment.Attachment{orderAttachment(entry)}, nil
		}})
		check.Equal(t, isComplete(wire.CallQuery{Text: "order1"}), false)
	})
}

// The rows of a result or an approver are in later entries than their calls.
func TestList_SelectsByFollowupsWithoutReadingOtherCalls(t *testing.T) {
	l, x := newVariedLedger(t, 1, func(Ledger) {}), newActiveIndex(t)
	indexLedger(t, x, l)
	all := check.Must(x.List(t.Context(), wire.CallQuery{Limit: wire.PageItemsMax})).Calls

	for _, q := range []wire.CallQuery{{Result: "failed"}, {By: "boss"}, {Tool: "re*"}, {LedgerSession: "side"}} {
		want := slices.DeleteFunc(slices.Clone(all), func(call wire.Call) bool { return !calls.Matches(&q, &call) })
		clause, args := buildClauses("calls", &q)
		candidates := check.Must(x.queryRows(t.Context(), clause, args...))
		if len(want) == 0 || len(candidates) != len(want) {
			t.Errorf("%+v has %d candidates for its %d calls", q, len(candidates), len(want))
		}
	}
}
