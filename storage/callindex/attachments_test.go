package callindex

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// addCallsWithAttachments adds calls whose inputs are attachments, as the entries from 1 on.
func (x testIndex) addCallsWithAttachments(count int, input func(entry int64) attachment.Attachment) {
	x.UseAttachments(Attachments{
		Of: func(entry int64) ([]attachment.Attachment, error) { return []attachment.Attachment{input(entry)}, nil },
	})
	x.mustWrite(func(w *Writer) error {
		for i := range int64(count) {
			sum := new(input(i + 1)).Sum()
			call := wire.Call{Entry: new(i + 1), AgentID: "bot", Tool: "refund", Verdict: "allowed"}
			call.ArgumentsState = wire.ArgumentsUnavailable
			if err := w.Add(time.Now(), &Row{Row: calls.Row{Call: call, InputSum: sum[:]}}); err != nil {
				return err
			}
		}
		return nil
	})
}

func orderAttachment(entry int64) attachment.Attachment {
	return attachment.Attachment{Text: fmt.Sprintf(`{"note":"line\norder%d"}`, entry)}
}

func TestList_ArgumentSearchContinuesOnNextPage(t *testing.T) {
	check.E2E(t) // it needs seconds of CPU time

	withIndex(t, func(x testIndex) {
		x.addCallsWithAttachments(scannedMax+1, orderAttachment)

		query := wire.CallQuery{Text: "order1", Limit: scanBatch - 1}
		first := x.mustList(query)
		if len(first.Calls) != 0 || first.Next == 0 {
			x.t.Fatalf("the first page is %+v, want no call, and a next page", first)
		}

		query.Before = first.Next
		if second := x.mustList(query); len(second.Calls) != 1 || second.Calls[0].ID != "1" || second.Next != 0 {
			x.t.Errorf("the second page is %+v, want only the oldest call", second)
		}
	})
}

func TestList_ReportsUnavailableAttachments(t *testing.T) {
	withIndex(t, func(x testIndex) {
		x.addCallsWithAttachments(2, orderAttachment)
		x.UseAttachments(Attachments{
			Of: func(int64) ([]attachment.Attachment, error) { return nil, errors.New("not a voter") },
		})

		if page := x.mustList(wire.CallQuery{Text: "order1"}); len(page.Calls) != 0 || page.Unsearched != 2 {
			x.t.Errorf("the search gives %+v, want two calls that were not searched", page)
		}
		if got := x.mustList(wire.CallQuery{}).Calls[0].ArgumentsState; got != wire.ArgumentsUnavailable {
			x.t.Errorf("the arguments are %q, want %q", got, wire.ArgumentsUnavailable)
		}
	})
}

func TestList_TruncatesArgumentsUnlikeGet(t *testing.T) {
	withIndex(t, func(x testIndex) {
		const listedArgumentsMax = 4 << 10

		// The first input is at the limit, and the second one above it.
		input := func(entry int64) attachment.Attachment {
			padding := strings.Repeat("x", listedArgumentsMax-len(`{"a":"","z":"end"}`)+int(entry)-1)
			return attachment.Attachment{Text: `{"a":"` + padding + `","z":"end"}`}
		}
		x.addCallsWithAttachments(2, input)

		found := x.mustList(wire.CallQuery{Text: "end", After: 1}).Calls
		if len(found) != 2 || found[0].ArgumentsTruncated || !found[1].ArgumentsTruncated {
			x.t.Errorf("the search finds %d calls, want two of which the second is cut", len(found))
		}
		if call, err := x.Get(x.t.Context(), "2"); err != nil || call.Arguments != input(2).Text {
			x.t.Errorf("the second call lacks its whole arguments (%v)", err)
		}
	})
}
