package api

import (
	"encoding/json"
	"net/http"
	"strconv"

	"github.com/bizra/bizra/protocol/entry"
)

// getAdoption returns a version of the document in the form that it has in a bundle. Logins follow these.
func getAdoption(v view, a args) (canonical json.RawMessage, err error) {
	version, _ := strconv.ParseInt(a["id"], 10, 64) // no document has a version that is out of range
	err = v.Documents().Adoptions(func(adopted *entry.Adoption) bool {
		if adopted.Version == version {
			canonical = adopted.AppendCanonical(nil)
		}
		return adopted.Version > version
	})
	if err == nil && canonical == nil {
		return nil, failf(http.StatusNotFound, "This region has not adopted version %d of the federation document.",
			version)
	}
	return canonical, err
}
