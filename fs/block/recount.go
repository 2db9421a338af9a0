package block

import "context"

// Recount makes LiveBytes and ReusableBytes of Stats exact. It reads the whole map.
func (s *Store) Recount(context.Context) error { return s.checkpointMode(true, false) }
