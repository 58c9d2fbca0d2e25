# Workers on Nomad. Set two variables at nomad/jobs/agentmatic-worker: "url" is the store URL, and "tokens" lists one
# token and its permissions per line.
variable "image" {
  type    = string
  default = "agentmatic-worker:0.9.0"
}

job "agentmatic-worker" {
  group "workers" {
    count = 12

    network {
      port "grpc" { to = 9090 }
      port "metrics" { to = 9091 }
    }

    # Coordinators discover workers through SRV records, which include each worker's port.
    service {
      name     = "agentmatic-worker"
      port     = "grpc"
      provider = "consul"
      check {
        type     = "http"
        port     = "metrics"
        path     = "/readyz"
        interval = "5s"
        timeout  = "3s"
      }
    }

    update {
      max_parallel = 3
      canary       = 0
    }

    task "worker" {
      driver = "docker"
      # Must exceed drain (25 s) + shutdown (5 s).
      kill_timeout = "40s"

      config {
        image = var.image
        # The parent process routes all traffic, including liveness signals, through the two published ports.
        args  = ["--listen", "0.0.0.0:9090", "--metrics", "0.0.0.0:9091", "--processes", "1"]
        ports = ["grpc", "metrics"]
      }

      template {
        destination = "secrets/store.env"
        env         = true
        data        = "AGENTMATIC_STORE={{ with nomadVar \"nomad/jobs/agentmatic-worker\" }}{{ .url }}{{ end }}"
      }

      # Workers reload this file when it changes.
      template {
        destination = "secrets/tokens"
        change_mode = "noop"
        data        = "{{ with nomadVar \"nomad/jobs/agentmatic-worker\" }}{{ .tokens }}{{ end }}"
      }

      env {
        AGENTMATIC_TOKENS = "${NOMAD_SECRETS_DIR}/tokens"
      }

      resources {
        cpu    = 1000
        memory = 1024
      }
    }
  }
}
