// Package lru provides a bounded cache behind an interface.
//
// Go compiles the methods of an instantiated generic type again in every package that can reach the type, even through
// unexported fields. An interface has no method bodies, so only the package that calls [New] compiles them.
package lru

import hashicorp "github.com/hashicorp/golang-lru/v2"

// Cache keeps the most recently used entries. Its methods are safe for concurrent use.
type Cache[K comparable, V any] interface {
	Get(key K) (value V, ok bool)
	Add(key K, value V) (evicted bool)
	Contains(key K) bool
	Remove(key K) (present bool)
	Len() int
}

// New returns an empty cache. It panics if the size is not positive.
func New[K comparable, V any](size int) Cache[K, V] {
	cache, err := hashicorp.New[K, V](size)
	if err != nil {
		panic(err)
	}
	return cache
}
