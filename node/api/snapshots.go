package api

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"net/http"

	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/sdk/wire"
)

const offsetParam = "offset"

// snapshotRoutes returns the routes from which backups read snapshots. A snapshot contains entries, so they need the
// reader role.
func (s *Server) snapshotRoutes() []route {
	return []route{
		localRoute(s, auth.Reader, "/v1/snapshots", "List this node's snapshots of the region's state",
			s.listSnapshots),
		get(auth.Reader, "/v1/snapshots/{id}", "Get up to 4 MiB of a snapshot", []byte{}, s.getSnapshotPart,
			withPattern(pathID("Snapshot size in entries"), decimalPattern, "a snapshot size"),
			numberParam(offsetParam, "Number of bytes to skip", numberMax)).
			withMediaType(mediaTile).withErrors(http.StatusNotFound),
	}
}

func (s *Server) listSnapshots(context.Context) (wire.Snapshots, error) {
	shown := wire.Snapshots{Snapshots: []wire.Snapshot{}}
	list, err := s.backend.Snapshots().List()
	for i := range list {
		shown.Snapshots = append(shown.Snapshots, wire.Snapshot{
			Size:     list[i].Size,
			Bytes:    list[i].Bytes,
			Document: list[i].Document,
		})
	}
	return shown, err
}

// getSnapshotPart handles GET /v1/snapshots/{id}. It returns up to [wire.SnapshotPartBytes] of a snapshot file, from an
// offset.
func (s *Server) getSnapshotPart(r *http.Request, a args) (*reply, error) {
	return s.readLargeReply(r, func(view) (*reply, error) {
		file, err := s.backend.Snapshots().Open(a.number(idParam, 0))
		if errors.Is(err, fs.ErrNotExist) {
			return nil, failf(http.StatusNotFound,
				"Snapshot not found on this node. See /v1/snapshots for the latest snapshots.")
		}
		if err != nil {
			return nil, err
		}

		part, err := io.ReadAll(io.NewSectionReader(file, a.number(offsetParam, 0), wire.SnapshotPartBytes))
		return &reply{status: http.StatusOK, media: mediaTile, body: part}, errors.Join(err, file.Close())
	})
}
