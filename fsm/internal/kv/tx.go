package kv

import "github.com/bizra/bizra/fsm/store"

// Tx is a transaction that is also a [store.Reader]. Only one goroutine at a time may use it.
type Tx struct {
	*store.Txn
	committed store.Reader
}

// NewTx returns an empty transaction over a store. Scans read from committed. Single records are read through cache,
// which must be consistent with the store and may be the store itself.
func NewTx(committed store.Reader, cache store.Getter) *Tx {
	return &Tx{Txn: store.NewTxn(cache), committed: committed}
}

// Child returns an empty nested transaction. tx does not see the child's writes until the child's Merge.
func (tx *Tx) Child() *Tx { return &Tx{Txn: tx.Txn.Child(), committed: tx.committed} }

// Scan is like [store.Reader.Scan] but includes the transaction's uncommitted writes. visit must not write to the
// range.
func (tx *Tx) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	return tx.Txn.Scan(tx.committed, lower, upper, visit)
}
