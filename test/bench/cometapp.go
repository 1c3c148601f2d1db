package main

import (
	"bytes"
	"context"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	dbm "github.com/cometbft/cometbft-db"
	abci "github.com/cometbft/cometbft/abci/types"
	"github.com/cometbft/cometbft/crypto/ed25519"
)

// transaction is a public key, a signature, and the signed message "key=value".
type transaction []byte

const messageOffset = ed25519.PubKeySize + ed25519.SignatureSize

func signTransaction(signer ed25519.PrivKey, key string, value []byte) (transaction, error) {
	message := append([]byte(key+"="), value...)
	signature, err := signer.Sign(message)
	return slices.Concat(signer.PubKey().Bytes(), signature, message), err
}

func (tx transaction) wellFormed() bool       { return len(tx) > messageOffset }
func (tx transaction) sender() ed25519.PubKey { return ed25519.PubKey(tx[:ed25519.PubKeySize]) }
func (tx transaction) signature() []byte      { return tx[ed25519.PubKeySize:messageOffset] }
func (tx transaction) message() []byte        { return tx[messageOffset:] }

// signedStore is the least that a CometBFT application must do with signed transactions. Each validator verifies each
// signature once. It has no rules, no nonces and no state hash.
type signedStore struct {
	abci.BaseApplication
	db           dbm.DB
	verified     sync.Map // from a signature to its transaction, until that is in a block
	size, height atomic.Int64
}

func (s *signedStore) isVerified(tx transaction) bool {
	value, _ := s.verified.Load(string(tx.signature()))
	known, ok := value.(transaction)
	return ok && bytes.Equal(known, tx)
}

// Info reports the number of stored transactions.
func (s *signedStore) Info(context.Context, *abci.RequestInfo) (*abci.ResponseInfo, error) {
	return &abci.ResponseInfo{Data: strconv.FormatInt(s.size.Load(), 10), LastBlockHeight: s.height.Load()}, nil
}

// CheckTx admits a transaction to the mempool if its signature is valid.
func (s *signedStore) CheckTx(_ context.Context, req *abci.RequestCheckTx) (*abci.ResponseCheckTx, error) {
	tx := transaction(req.Tx)
	if !tx.wellFormed() {
		return &abci.ResponseCheckTx{Code: 1, Log: "too short"}, nil
	}

	// Gossip can deliver a transaction after the proposal that contains it.
	if !s.isVerified(tx) && !tx.sender().VerifySignature(tx.message(), tx.signature()) {
		return &abci.ResponseCheckTx{Code: 1, Log: "invalid signature"}, nil
	}

	s.verified.Store(string(tx.signature()), tx)
	return &abci.ResponseCheckTx{}, nil
}

// ProcessProposal verifies the signatures that this validator has not seen, in one batch.
func (s *signedStore) ProcessProposal(
	_ context.Context, req *abci.RequestProcessProposal,
) (*abci.ResponseProcessProposal, error) {
	if !s.verifyAll(req.Txs) {
		return &abci.ResponseProcessProposal{Status: abci.ResponseProcessProposal_REJECT}, nil
	}
	return &abci.ResponseProcessProposal{Status: abci.ResponseProcessProposal_ACCEPT}, nil
}

func (s *signedStore) verifyAll(txs [][]byte) bool {
	var unseen []transaction
	batch := ed25519.NewBatchVerifier()
	for _, raw := range txs {
		tx := transaction(raw)
		if !tx.wellFormed() {
			return false
		}
		if s.isVerified(tx) {
			continue
		}
		if batch.Add(tx.sender(), tx.message(), tx.signature()) != nil {
			return false
		}
		unseen = append(unseen, tx)
	}

	// The verifier rejects an empty batch.
	if len(unseen) == 0 {
		return true
	}
	if valid, _ := batch.Verify(); !valid {
		return false
	}

	for _, tx := range unseen {
		s.verified.Store(string(tx.signature()), tx)
	}
	return true
}

// FinalizeBlock stores the height of each key; the value is in the block. It does not sync, because the block is on
// disk already. One event lists the keys, so that clients need not fetch the block.
func (s *signedStore) FinalizeBlock(
	_ context.Context, req *abci.RequestFinalizeBlock,
) (*abci.ResponseFinalizeBlock, error) {
	batch := s.db.NewBatch()
	defer batch.Close()

	height := strconv.AppendInt(nil, req.Height, 10)
	keys := make([]string, len(req.Txs))
	results := make([]*abci.ExecTxResult, len(req.Txs))
	for i, raw := range req.Txs {
		tx := transaction(raw)
		key, _, _ := bytes.Cut(tx.message(), []byte{'='})
		if err := batch.Set(key, height); err != nil {
			return nil, err
		}

		s.verified.Delete(string(tx.signature()))
		keys[i] = string(key)
		results[i] = &abci.ExecTxResult{}
	}

	if err := batch.Write(); err != nil {
		return nil, err
	}
	s.size.Add(int64(len(req.Txs)))
	s.height.Store(req.Height)

	stored := abci.EventAttribute{Key: "keys", Value: strings.Join(keys, " ")}
	events := []abci.Event{{Type: "stored", Attributes: []abci.EventAttribute{stored}}}
	return &abci.ResponseFinalizeBlock{TxResults: results, Events: events}, nil
}
