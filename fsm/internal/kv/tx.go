package kv

import "github.com/bizra/bizra/fsm/store"

// Tx is a transaction that is also a [store.Reader]. Only one goroutine at a time may use it.
type Tx struct {
	*store.Txn
	committed store.Reader
}

// NewTx returns an empty transaction over a store. It gets single records through cache, which must agree with the
// store, and may be the store itself.
func NewTx(committed store.Reader, cache store.Getter) *Tx {
	return &Tx{Txn: store.NewTxn(cache), committed: committed}
}

// Child returns an empty transaction over tx, which does not see the child's writes until Merge.
func (tx *Tx) Child() *Tx { return &Tx{Txn: tx.Txn.Child(), committed: tx.committed} }

// Scan is [store.Reader.Scan] for the records as the transaction sees them. visit must not write in the range.
func (tx *Tx) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	return tx.Txn.Scan(tx.committed, lower, upper, visit)
}
