package fsmtest

import (
	"fmt"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
)

// Fork returns a ledger with size entries. From entry from on, the entries contain the label, so forks with different
// labels differ there.
func Fork(size, from int64, label string) ledger.View {
	st := store.NewMemory()
	log, err := ledger.Open(st)
	must(err)
	txn := store.NewTxn(st)
	for i := range size {
		data := fmt.Appendf(nil, "entry %d", i)
		if i >= from {
			data = append(data, label...)
		}
		_, err := log.Append(txn, data)
		must(err)
	}

	must(st.Commit(txn.Writes()))
	return ledger.View{Reader: st}
}

func must(err error) {
	if err != nil {
		panic(fmt.Sprintf("fsmtest: %v", err))
	}
}
