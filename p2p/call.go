package p2p

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/fxamacker/cbor/v2"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/multiformats/go-multistream"

	"github.com/bizra/bizra/internal/progress"
)

// Values of [RemoteError.Code]. Protocols may add their own.
const (
	CodeInternal = "internal" // the handler failed; the reason is in the peer's log
	CodeTimeout  = "timeout"  // the handler took too long

	codeBusy = "rate-limited" // the handler has returned [ErrBusy]
)

const (
	errorCodeBytesMax     = 64
	errorDetailBytesMax   = 512
	replyOverheadBytesMax = 1 << 10 // encoding overhead of a reply
	// CallTimeout limits a [Call] whose context has no earlier deadline. Package progress extends it for long messages.
	CallTimeout = 15 * time.Second
	// CallResponseBytesMax is the longest response that [Call] accepts; see [CallLimit].
	CallResponseBytesMax = 1 << 20
)

// Errors of calls; test with errors.Is.
var (
	// ErrCallRefused means that this node may not use the protocol with the peer.
	ErrCallRefused = errors.New("the peer denied access to the protocol")
	// ErrBusy means that the peer is at a concurrency or rate limit. Retry later, or try another peer.
	ErrBusy = errors.New("the peer is busy")
)

// RemoteError is an error that a handler sends to its caller. [Call] returns it as a *RemoteError.
type RemoteError struct {
	Code   string // for programs
	Detail string // for people; not trusted
}

// Error implements error.
func (e *RemoteError) Error() string {
	if e.Detail == "" {
		return "peer: " + e.Code
	}
	return "peer: " + e.Code + ": " + e.Detail
}

// reply is the envelope of a response on the wire. It holds either a body or an error.
type reply struct {
	Body   cbor.RawMessage `cbor:"1,keyasint,omitempty"`
	Code   string          `cbor:"2,keyasint,omitempty"`
	Detail string          `cbor:"3,keyasint,omitempty"`
}

// errorReply converts a handler's error to a reply. Only a [RemoteError] reveals its details to the caller.
func errorReply(err error) reply {
	var remote *RemoteError
	switch {
	case errors.As(err, &remote):
		return reply{
			Code:   truncate(remote.Code, errorCodeBytesMax),
			Detail: truncate(remote.Detail, errorDetailBytesMax),
		}
	case err == ErrBusy: //nolint:errorlint // a wrapped one is about another peer, which the handler has called
		return reply{Code: codeBusy}
	case errors.Is(err, context.DeadlineExceeded):
		return reply{Code: CodeTimeout}
	default:
		return reply{Code: CodeInternal}
	}
}

// truncate returns at most the first bytesMax bytes of text, and drops invalid UTF-8.
func truncate(text string, bytesMax int) string {
	return strings.ToValidUTF8(text[:min(len(text), bytesMax)], "")
}

// Call sends a request to a peer and reads the response. It connects first if necessary. It gives up when ctx is done,
// or after [CallTimeout]. It returns [ErrCallRefused], [ErrBusy], a [*RemoteError] from the handler, an error of
// [ReadMessage], or a network error.
func Call(ctx context.Context, h host.Host, p peer.ID, proto protocol.ID, request, response any) error {
	return CallLimit(ctx, h, p, proto, CallResponseBytesMax, request, response)
}

// CallLimit is like [Call], but accepts a response of up to responseBytesMax bytes.
func CallLimit(
	parent context.Context, h host.Host, p peer.ID, proto protocol.ID, responseBytesMax int, request, response any,
) error {
	// This timeout is extended as data is transferred, so that a long message also arrives on a slow link.
	ctx, cancel := progress.WithTimeout(parent, CallTimeout)
	defer cancel()
	s, err := h.NewStream(ctx, p, proto)
	if err != nil {
		return wrapOpenError(ctx, p, proto, err)
	}
	return callOverStream(ctx, s, p, proto, responseBytesMax, request, response)
}

// CallConn is like [CallLimit], but reaches the process at the other end of c. Several processes with the same key
// count as one peer, and differ only in their connections.
func CallConn(
	parent context.Context, h host.Host, c network.Conn, proto protocol.ID, responseBytesMax int, request, response any,
) error {
	p := c.RemotePeer()

	// If all connections have the same remote address, any of them will do.
	if !HasMultipleRemoteAddrs(h.Network().ConnsToPeer(p)) {
		return CallLimit(network.WithNoDial(parent, "one connection"), h, p, proto, responseBytesMax, request, response)
	}

	ctx, cancel := progress.WithTimeout(parent, CallTimeout)
	defer cancel()

	// The host would pick any connection, so open the stream on this one and select the protocol by hand.
	s, err := c.NewStream(ctx)
	if err != nil {
		return wrapOpenError(ctx, p, proto, err)
	}

	stop := context.AfterFunc(ctx, func() { _ = s.Reset() })
	defer stop()

	if err := errors.Join(s.SetProtocol(proto), multistream.SelectProtoOrFail(proto, s)); err != nil {
		_ = s.Reset()
		return wrapOpenError(ctx, p, proto, err)
	}
	return callOverStream(ctx, s, p, proto, responseBytesMax, request, response)
}

// HasMultipleRemoteAddrs reports whether connections have different remote addresses, and so may lead to different
// processes.
func HasMultipleRemoteAddrs(conns []network.Conn) bool {
	return len(conns) > 1 && slices.ContainsFunc(conns, func(c network.Conn) bool {
		return !c.RemoteMultiaddr().Equal(conns[0].RemoteMultiaddr())
	})
}

// callOverStream runs one call on an open stream. It closes the stream afterward, or resets it on failure.
func callOverStream(
	ctx *progress.Context, s network.Stream, p peer.ID, proto protocol.ID, responseBytesMax int, request, response any,
) error {
	// Stream reads ignore the context, so a reset is needed to interrupt them.
	stop := context.AfterFunc(ctx, func() { _ = s.Reset() })
	defer stop()
	if err := roundTrip(ctx, s, responseBytesMax, request, response); err != nil {
		_ = s.Reset()
		return fmt.Errorf("call %s on %v: %w", proto, p, StreamError(ctx, err))
	}
	_ = s.Close()
	return nil
}

// roundTrip writes the request, half-closes the stream, and decodes the reply into response. It converts an error in
// the reply to [ErrBusy] or a [*RemoteError].
func roundTrip(ctx *progress.Context, s network.Stream, responseBytesMax int, request, response any) error {
	if deadline, ok := ctx.Deadline(); ok {
		_ = s.SetDeadline(deadline)
	}

	sendErr := WriteMessage(timedWriter{s, ctx.Timer}, messageBytesMax, request)
	// After these errors nothing has been sent, so there is no reply to wait for.
	if errors.Is(sendErr, ErrFrameTooLong) || errors.Is(sendErr, errEncode) {
		return sendErr
	}
	if sendErr == nil {
		sendErr = s.CloseWrite()
	}

	// Read even if sending failed: only reading returns the peer's reason for a reset.
	var envelope reply
	if err := ReadMessage(ctx.Reader(s), responseBytesMax+replyOverheadBytesMax, &envelope); err != nil {
		if sendErr != nil {
			return fmt.Errorf("send request: %w: %w", sendErr, err)
		}
		return err
	}

	if envelope.Code == codeBusy {
		return ErrBusy
	}
	if envelope.Code != "" {
		return &RemoteError{
			Code:   replaceUnprintable(truncate(envelope.Code, errorCodeBytesMax)),
			Detail: replaceUnprintable(truncate(envelope.Detail, errorDetailBytesMax)),
		}
	}

	return Unmarshal(envelope.Body, response)
}

// timedWriter extends a timeout before each write, by the time that the write may take on a slow link.
type timedWriter struct {
	to    io.Writer
	timer *progress.Timer
}

func (w timedWriter) Write(b []byte) (int, error) {
	w.timer.Sending(len(b))
	return w.to.Write(b)
}

// replaceUnprintable replaces unprintable characters with spaces, so that a peer's text cannot control the terminal
// that displays it.
func replaceUnprintable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, text)
}

// messageBytesMax limits requests on the sending side. The server has its own, lower limit.
const messageBytesMax = 16 << 20

// wrapOpenError turns libp2p's error from opening a stream into a readable one: either the peer could not be dialed, or
// the stream failed as [StreamError] describes.
func wrapOpenError(ctx context.Context, p peer.ID, proto protocol.ID, err error) error {
	if _, ok := errors.AsType[*swarm.DialError](err); ok {
		return &unreachableError{p, err}
	}
	return fmt.Errorf("open %s to %v: %w", proto, p, StreamError(ctx, err))
}

// Connect connects to a peer. Its error is one line, with every address that was tried.
func Connect(ctx context.Context, h host.Host, to peer.AddrInfo) error {
	if err := h.Connect(ctx, to); err != nil {
		return &unreachableError{to.ID, err}
	}
	return nil
}

// unreachableError wraps libp2p's error from a failed dial in a readable, single-line message.
type unreachableError struct {
	peer peer.ID
	err  error
}

func (e *unreachableError) Error() string {
	reason, _ := describeDialError(e.err)
	return fmt.Sprintf("%v is not responding (%s)", e.peer, reason)
}

func (e *unreachableError) Unwrap() error { return e.err }

// StreamError translates the code with which a peer has reset a stream, or closed its connection, into an error of this
// package. If ctx is done, it wraps other errors in the context's error.
func StreamError(ctx context.Context, err error) error {
	switch {
	case errors.Is(err, &network.StreamError{ErrorCode: network.StreamGated, Remote: true}):
		return ErrCallRefused // libp2p's message has only the numeric code
	case errors.Is(err, &network.StreamError{ErrorCode: streamRevoked, Remote: true}):
		return ErrAccessRevoked
	case errors.Is(err, &network.StreamError{ErrorCode: streamExpired, Remote: true}):
		return ErrAccessExpired
	case errors.Is(err, &network.StreamError{ErrorCode: network.StreamRateLimited, Remote: true}):
		return ErrBusy
	case errors.Is(err, &network.ConnError{ErrorCode: network.ConnGated, Remote: true}):
		return ErrBusy // the peer limits the number and duration of unauthorized connections
	case ctx.Err() != nil:
		return fmt.Errorf("%w: %w", ctx.Err(), err)
	default:
		return err
	}
}
