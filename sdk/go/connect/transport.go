package connect

import (
	"context"
	"errors"
	"io"
	"net/http"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/p2p/discover"
	"github.com/bizra/bizra/sdk/wire"
)

// voterTransport sends each request to the voter that a finder chooses, and tells the finder if that one fails.
type voterTransport struct {
	region  string
	finder  *discover.Finder
	streams *http.Transport // the host of a URL is a peer ID
}

func newVoterTransport(h host.Host, region string, finder *discover.Finder) *voterTransport {
	streams := p2p.NewHTTPTransport(h)
	// Keep no idle streams. A new stream costs no round trip, and a voter at its connection limit first closes the
	// connections that have no streams.
	streams.DisableKeepAlives = true
	return &voterTransport{region: region, finder: finder, streams: streams}
}

// RoundTrip implements [http.RoundTripper]. A crowded voter can also evict the connection after the request was sent.
// Sending it again is safe, as it is for a client's own retries.
func (t *voterTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	wasSent := false
	response, err := retryWhileCrowded(request.Context(), attemptPatience(),
		func(ctx context.Context) (*http.Response, error) {
			voter, err := t.finder.Voter(ctx)
			if err != nil {
				return nil, &NoVoterError{err}
			}

			attempt := request
			if wasSent {
				if attempt, err = rewind(request); err != nil {
					return nil, err
				}
			}
			wasSent = true
			return t.send(voter, attempt)
		})

	if !wasSent {
		closeBody(request)
	}
	return response, err
}

// send sends a request to one voter.
func (t *voterTransport) send(voter peer.ID, request *http.Request) (*http.Response, error) {
	// A workstation's background service polls these routes while its user is idle, so they do not count as activity.
	isBackgroundPoll := request.URL.Path == "/v1/policy" || request.URL.Path == "/v1/spending"
	done := t.finder.Use(voter, !isBackgroundPoll)

	request = request.Clone(request.Context())
	request.Host = t.region
	request.URL.Host = voter.String()
	response, err := t.streams.RoundTrip(request)
	if err != nil || shouldFailOver(response) {
		t.finder.Failed(voter)
	}
	if err != nil {
		done()
		return nil, err
	}

	response.Body = releasingBody{response.Body, done}
	return response, nil
}

// shouldFailOver reports whether a response shows that this voter is busy or unavailable, so that another may do
// better. A 429 with a receipt is the decision of the whole region.
func shouldFailOver(response *http.Response) bool {
	isProblem := response.Header.Get("Content-Type") == wire.MediaProblem
	busy := response.StatusCode == http.StatusTooManyRequests && isProblem
	return busy || response.StatusCode == http.StatusServiceUnavailable
}

// releasingBody is a response body that calls done when it is closed. Until then, the connection stays open.
type releasingBody struct {
	io.ReadCloser
	done func()
}

func (b releasingBody) Close() error {
	defer b.done()
	return b.ReadCloser.Close()
}

// leasedTransport renews a lease before a request if that is due, and after a voter has refused the key.
type leasedTransport struct {
	next     http.RoundTripper
	renewals *renewer
}

// RoundTrip implements [http.RoundTripper].
func (t *leasedTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	if err := t.renewals.renewBeforeRequest(request.Context()); err != nil {
		closeBody(request)
		return nil, err
	}

	response, err := t.next.RoundTrip(request)
	if !errors.Is(err, p2p.ErrCallRefused) {
		return response, err
	}

	// The lease may have ended early, for example because a copy of this container has released it.
	if err := t.renewals.renewNow(request.Context()); err != nil {
		return nil, err
	}

	again, err := rewind(request)
	if err != nil {
		return nil, err
	}
	return t.next.RoundTrip(again)
}

// rewind returns a request that can be sent a second time. It fails if the body cannot be read again.
func rewind(request *http.Request) (again *http.Request, err error) {
	if request.Body == nil || request.Body == http.NoBody {
		return request, nil
	}
	if request.GetBody == nil {
		return nil, errors.New("the voter has interrupted or refused the request: retry it")
	}

	again = request.Clone(request.Context())
	again.Body, err = request.GetBody()
	return again, err
}

// closeBody closes the body of a request that is not sent, as [http.RoundTripper] requires.
func closeBody(request *http.Request) {
	if request.Body != nil {
		_ = request.Body.Close()
	}
}
