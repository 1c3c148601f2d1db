package callindex

import (
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// The region has accepted each of these steps, without a ruling.
func TestOnlyJudgedCallsAreAllowed(t *testing.T) {
	for _, c := range []struct {
		to   session.State
		data string
		want string
	}{
		{session.Computing, `{}`, wire.CallAllowed},
		{session.Computing, `{"meta":{"verdict":"denied"}}`, wire.CallAllowed},
		{session.Computing, `{"approval":"click","meta":{"approval":"click"}}`, wire.CallAllowed},
		{session.Suspended, `{"meta":{"verdict":"denied"}}`, wire.CallDenied},
		{session.Suspended, `{}`, wire.CallUnevaluated},
		{session.Suspended, `{"approval":"click"}`, wire.CallUnevaluated},
		{session.Suspended, `{"meta":{"result":"done"}}`, wire.CallUnevaluated},
		{session.Suspended, `{"meta":{"result":"refused"}}`, wire.CallDenied},
		{session.Suspended, `{"meta":{"verdict":"withheld"}}`, wire.CallDenied},
		{session.Suspended, `{"meta":{"verdict":"allowed"}}`, wire.CallObserved},
	} {
		data, err := pci.Parse([]byte(c.data), pci.Limits{})
		if err != nil {
			t.Fatal(err)
		}

		row := Row{Call: wire.Call{
			Effects: []effect.Effect{{Does: "delete", What: "files", Where: "home", Whole: true}},
			Result:  text(data, "meta", "result"),
		}}
		row.decide(&fsm.Receipt{}, &parsedEntry{data: data.Fields(), meta: wire.ReadCallMeta(data)}, c.to)
		if row.Decision != c.want {
			t.Errorf("a step to %v with %s is listed as %s, want %s", c.to, c.data, row.Decision, c.want)
		}
	}
}
