# SPDX-License-Identifier: Apache-2.0
apiVersion: v2
name: quorate
description: A replicated Redis with locks, queues, a cache, tasks and streams
type: application
version: 0.5.0
appVersion: "0.5.0"
