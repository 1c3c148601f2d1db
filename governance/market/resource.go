package market

import "github.com/bizra/bizra/internal/enum"

// Resource is a kind of computing resource.
type Resource uint8

// Values of [Resource].
const (
	CPU Resource = iota
	GPU
	Memory
	Storage
	Bandwidth
	Inference
	Consensus
	// ResourceCount is the number of resources.
	ResourceCount
)

//nolint:gochecknoglobals // constant
var resources = enum.Names[Resource]{Kind: "resource", List: []string{
	CPU: "cpu", GPU: "gpu", Memory: "memory", Storage: "storage",
	Bandwidth: "bandwidth", Inference: "inference", Consensus: "consensus",
}}

func (r Resource) String() string { return resources.String(r) }

// ResourcesByName returns the resources sorted by name, as required for canonical encodings.
func ResourcesByName() [ResourceCount]Resource {
	return [...]Resource{Bandwidth, Consensus, CPU, GPU, Inference, Memory, Storage}
}

// ParseResource returns the resource with the given name and reports whether it exists.
func ParseResource(name string) (r Resource, ok bool) { return resources.Parse(name) }

// MarshalText implements encoding.TextMarshaler.
func (r Resource) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (r *Resource) UnmarshalText(name []byte) error { return resources.Read(name, r) }
