package callindex

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestRelink_FindsContextOfOlderLocalCall(t *testing.T) {
	region := testregion.New(t, fsmtest.New(1, 1, fsmtest.Lenient), "a")
	attached := attachment.Attachment{Text: `{"name":"chat","context":{"customer":"cus_7"}}`}
	script := sessionScript{region, region.Enroll("bot", "shop"), func() {}}
	script.call("", "meta", object{"conversation": check.Must(attached.Digest()).Fields()})

	x := testIndex{newActiveIndex(t), t}
	x.UseAttachments(Attachments{Of: func(int64) ([]attachment.Attachment, error) {
		return []attachment.Attachment{attached}, nil
	}})
	indexLedger(t, x.Index, region.Machine)

	x.mustWrite(func(w *Writer) error {
		err := w.Change(w.find(`WHERE verdict = 'allowed'`), func(r *Row) { r.Record, r.ConversationSum = "id", nil })
		w.exec(beginRelinking)
		return err
	})
	for _, want := range []string{"[]", "[id]"} {
		check.Equal(t, fmt.Sprint(searchIDs(t, x.Index, "cus_7")), want)
		indexLedger(t, x.Index, region.Machine)
	}
	check.Equal(t, len(x.mustList(wire.CallQuery{Session: "chat"}).Calls), 1)
}
