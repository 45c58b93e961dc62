scrape_configs:
  - job_name: pushed
    scrape_interval: 1s
    dns_sd_configs: [{names: [app], type: A, port: 9091, refresh_interval: 1s}]
