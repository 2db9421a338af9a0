package scstore_test

import _ "github.com/quasilyte/go-ruleguard/dsl" // the linter finds it through this module: internal/tools/testdata/rules.go
