package calllog

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/storage/callindex"
)

// The file lock [homedir.IndexLock] says who may write the index. The service holds it exclusively while it runs.
// Commands share it, each for one query, so a command that follows the log changes over when a service starts or stops.

// Route is the path of the service's route that takes a [Query] and returns an [Response].
const Route = "/v1/calls"

const (
	askTimeout = 2 * time.Minute // the first query may have to read the whole log
	lockPoll   = 50 * time.Millisecond
)

// OpenIndex opens the index for the service. Until release is called, every [Log] asks the service. Own waits for
// queries that have begun.
func OpenIndex(ctx context.Context, dir homedir.Dir) (x *callindex.Index, release func() error, err error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()

	for {
		x, release, err = open(ctx, dir, durable.Exclusive)
		if !errors.Is(err, errLocked) {
			return x, release, err
		}
		if stopped := periodic.Sleep(ctx, lockPoll); stopped != nil {
			return nil, nil, fmt.Errorf("%w: stop the `bizra log` or `bizra ui` process that holds %s (%w)",
				err, dir.Path(homedir.IndexLock), stopped)
		}
	}
}

var errLocked = errors.New("the call index is locked by another process")

// open opens the index if it gets the file lock at once. Otherwise it returns errLocked.
func open(
	ctx context.Context, dir homedir.Dir, mode durable.LockMode,
) (x *callindex.Index, release func() error, err error) {
	lock, err := durable.LockAs(ctx, dir.Path(homedir.IndexLock), mode, 0)
	if errors.Is(err, durable.ErrBusy) {
		return nil, nil, errLocked
	}
	if err != nil {
		return nil, nil, fmt.Errorf("lock the call index: %w", err)
	}

	x, err = callindex.Open(ctx, dir.Path(datadir.FileCallIndex))
	if err != nil {
		return nil, nil, errors.Join(err, lock.Close())
	}
	return x, func() error { return errors.Join(x.Close(), lock.Close()) }, nil
}

// ErrNoResponse indicates a service that owns the index and does not respond in time.
var ErrNoResponse = errors.New("the service is not responding")

// runQuery asks the service, or the index itself if no service runs. It waits for a service that is starting, stopping
// or busy.
func (l *Log) runQuery(ctx context.Context, q *Query) (Response, error) {
	dir := homedir.Dir(l.Home.Dir)
	for within := time.Now().Add(askTimeout); ; {
		x, release, err := open(ctx, dir, durable.Shared)
		if err == nil {
			_ = x.Convert(ctx)               // without it, the search is only slower
			_ = EraseInIndex(ctx, x, l.Home) // the next query tries again
			a, err := Search(ctx, x, l.Home, q)
			l.Home.Store.Close() // so that reading leaves no files of SQLite behind
			return a, errors.Join(err, release())
		}
		if callindex.IsDiskError(err) {
			return searchInMemory(ctx, l.Home, q)
		}
		if !errors.Is(err, errLocked) {
			return Response{}, err
		}

		a, err := queryService(ctx, dir, q, within)
		if !errors.Is(err, ErrNoResponse) {
			return a, err
		}
		if periodic.Sleep(ctx, lockPoll) != nil || time.Now().After(within) {
			return a, fmt.Errorf("%w: run `bizra up`, or `bizra status` to see why", err)
		}
	}
}

const problemBytesMax = 4 << 10

// queryService sends a query once. If it may succeed later, the error matches [ErrNoResponse].
func queryService(
	ctx context.Context, dir homedir.Dir, query *Query, deadline time.Time,
) (response Response, err error) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()

	body, err := json.Marshal(query)
	if err != nil {
		return response, err
	}

	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://bizra"+Route, bytes.NewReader(body))
	if err != nil {
		return response, err
	}

	socket := &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", dir.Path(homedir.APISocket))
		},
	}

	res, err := socket.RoundTrip(request)
	if err != nil {
		return response, fmt.Errorf("%w (%w)", ErrNoResponse, err)
	}
	defer res.Body.Close()

	if res.StatusCode == http.StatusOK {
		if err := json.NewDecoder(res.Body).Decode(&response); err != nil {
			return Response{}, fmt.Errorf("%w (%w)", ErrNoResponse, err)
		}
		return response, nil
	}

	// If the body cannot be read, the status says enough.
	problem, _ := io.ReadAll(io.LimitReader(res.Body, problemBytesMax))
	switch problem = bytes.TrimSpace(problem); res.StatusCode {
	case http.StatusNotFound:
		return response, fmt.Errorf("call %.40q: %w", query.ID, callindex.ErrNotFound)
	case http.StatusServiceUnavailable:
		return response, fmt.Errorf("%w (%s)", ErrNoResponse, problem)
	}

	return response, errors.New(cmp.Or(string(problem), res.Status))
}
