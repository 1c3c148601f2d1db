// Package pool shares models within a region.
//
// A [Provider] serves one model to registered agents whose owner holds a license, and signs a receipt for each
// response. [Peers] is the client side, used by the gateway. It authenticates with the agent's key in the libp2p
// handshake, so the provider receives no reusable credential. Neither side trusts the other, but the provider can read
// the prompt, and there is no relay.
//
// The gateway's [Wallet] prepays providers that have a [Tariff] in credits. Payments are never lost or credited twice,
// even if either side crashes. There are no refunds.
package pool

import (
	"net/http"
	"time"

	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/agent/models/dialect"
)

// Protocol has one request on each stream. It is not HTTP, so a caller can name no path and no header.
//
//	caller:    hello
//	provider:  reply with status 100, or a refusal
//	caller:    the request's body
//	provider:  reply with status 402 and what is due   } only while the balance is too low;
//	caller:    payment                                 } a reply with status 100 ends that
//	provider:  reply with the backend's status, or a refusal
//	provider:  parts of the response; the last one has End, and the receipt
//
// The caller cancels by closing its side of the stream.
const Protocol protocol.ID = "/bizra/inference/1.0.0"

// Limits that both ends apply.
const (
	helloBytesMax    = 1 << 10
	paymentBytesMax  = 8 << 10
	paymentRoundsMax = 4 // payments that a caller shows for one request
	requestBytesMax  = 1 << 20
	responseBytesMax = 16 << 20
	replyBytesMax    = 4 << 10
	frameOverhead    = 64
	partBytesMax     = 32 << 10
	stepTimeout      = 10 * time.Second // for each step that does not wait for the model
	// TimeMax is the longest time that a provider can allow for a response.
	TimeMax = time.Hour
)

type hello struct {
	Agent  string      `cbor:"1,keyasint"`
	API    dialect.API `cbor:"2,keyasint"`
	Call   string      `cbor:"3,keyasint"` // random; the receipt repeats it
	Agreed Tariff      `cbor:"4,keyasint"` // the most that the caller pays
}

type reply struct {
	Status  int    `cbor:"1,keyasint"`
	Refusal string `cbor:"2,keyasint,omitempty"` // if it is set, nothing follows
	Events  bool   `cbor:"3,keyasint,omitempty"` // the response is a stream of events
	Due     int64  `cbor:"4,keyasint,omitempty"` // what the caller's balance lacks
}

// demandsPayment reports whether the provider waits for a [payment].
func (r reply) demandsPayment() bool { return r.Status == http.StatusPaymentRequired && r.Due > 0 }

type payment struct {
	Envelope []byte `cbor:"1,keyasint,omitempty"` // of market.pay; without one, the provider only looks again
}

type part struct {
	Data    []byte `cbor:"1,keyasint,omitempty"`
	End     bool   `cbor:"2,keyasint,omitempty"`
	Broken  bool   `cbor:"3,keyasint,omitempty"` // the response is not whole
	Receipt []byte `cbor:"4,keyasint,omitempty"`
}

// keyFileMark stands in a refusal for the path of the agent's key, which only the caller knows.
const keyFileMark = "KEYFILE"
