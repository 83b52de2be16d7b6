// Package franzgotests pins the module whose tests suite.py runs.
package franzgotests

import _ "github.com/twmb/franz-go/pkg/kgo"
